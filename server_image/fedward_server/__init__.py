"""The aggregator: opens and closes rounds, stores updates, and aggregates them into the next global model.

This package is internal, and offers programs nothing.
"""
