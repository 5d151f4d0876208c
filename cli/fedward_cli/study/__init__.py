"""What a hospital signs: the review of a job beforehand, and the summary of its audit log afterwards."""
