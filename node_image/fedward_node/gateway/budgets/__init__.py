"""The privacy budgets: what a release costs, and what each dataset has spent."""
