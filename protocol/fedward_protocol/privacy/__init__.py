"""Compute differential-privacy noise and its ε, and estimate whether a model can still learn with that noise.

Only arithmetic belongs here. The gateway charges and enforces the budgets, and `fedward_cli.privacy` describes them.
"""
