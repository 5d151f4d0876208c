"""Log a run to TensorBoard's event files and an MLflow server.

It copies the points of `records` to those tools, and computes no score of its own.
"""
