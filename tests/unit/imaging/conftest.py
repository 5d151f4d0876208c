"""Fixtures for all tests of imaging."""

import locale

import pytest
from tests.unit.trainer_reading import trainer_reads_like_check as trainer_reads_like_check


@pytest.fixture(autouse=True)
def locale_restored():
    """The tests also call ITK directly, which changes the locale."""
    before = locale.setlocale(locale.LC_ALL)
    yield
    locale.setlocale(locale.LC_ALL, before)
