"""What happens to a model's update before it leaves: privacy filters, noise and secure aggregation."""
