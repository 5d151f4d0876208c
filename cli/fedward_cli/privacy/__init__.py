"""Compute and describe a job's privacy guarantees, for the review, the plan, the model card and the audit export.

The arithmetic of ε is in `fedward_protocol.privacy`, and the gateway enforces the budgets. This package puts their
results into words.
"""
