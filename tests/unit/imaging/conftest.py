"""Fixtures for all tests of imaging."""

from tests.unit.trainer_reading import trainer_reads_like_check as trainer_reads_like_check
