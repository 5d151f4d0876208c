"""What happens to a model's update before it leaves: privacy filters, noise and secure aggregation.

Scores are protected in `scores`, and `budgets` charges the cost of both.
"""
