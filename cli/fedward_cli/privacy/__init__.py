"""Compute and describe a job's privacy guarantees, for the review, the plan, the model card and the audit export."""
