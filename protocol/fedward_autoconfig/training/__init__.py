"""The rules for training and evaluation that both tasks share."""
