"""What the tasks share when they compare a model with the labels of a site."""
