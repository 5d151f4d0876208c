"""Differential privacy: the Gaussian mechanism, noise that sites share, and what noise leaves to learn."""
