"""Read and write the folders that hold a model: a run's folder, a bundle, and a final model stored at a site.

This package defines where each file lies. The contents of a run's result files are in `records`, and the commands for a
hospital's models in `models`.
"""
