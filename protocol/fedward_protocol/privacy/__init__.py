"""Compute differential-privacy noise and its ε, and estimate whether a model can still learn with that noise."""
