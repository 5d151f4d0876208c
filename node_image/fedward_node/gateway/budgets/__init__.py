"""The privacy budgets: what a release costs, and what each data set has spent."""
