"""Benchmarks of time, memory and traffic."""
