"""Clusters for tests, benchmarks and demonstrations. None of this is installed with Fedward."""
