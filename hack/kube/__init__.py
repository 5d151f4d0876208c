"""Kubernetes clusters for tests; see README.md in this folder."""
