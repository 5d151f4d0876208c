"""The check of labels: what a site finds, what leaves it, and what the hub concludes."""
