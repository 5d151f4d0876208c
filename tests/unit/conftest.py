"""Settings for all unit tests."""

import locale

import pytest


def pytest_runtest_setup(item):
    """Import all of MONAI, which bundles need; the built-in program imports only a part."""
    if item.get_closest_marker("torch"):
        import monai  # noqa: F401


@pytest.fixture(autouse=True)
def locale_restored():
    """Tests of imaging and of the importers also call ITK directly, which changes the locale."""
    before = locale.setlocale(locale.LC_ALL)
    yield
    locale.setlocale(locale.LC_ALL, before)
