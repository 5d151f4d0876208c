"""Metrics of a case."""
