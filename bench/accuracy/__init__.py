"""Benchmarks of how good models, intervals and checks are."""
