"""Detect faulty labels by comparing them with the model's predictions, at each site and then across sites."""
