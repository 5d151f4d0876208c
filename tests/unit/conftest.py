"""Settings for all unit tests."""


def pytest_runtest_setup(item):
    """Import all of MONAI, which bundles need; the built-in program imports only a part."""
    if item.get_closest_marker("torch"):
        import monai  # noqa: F401
