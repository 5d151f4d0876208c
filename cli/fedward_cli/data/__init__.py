"""Check and split data sets on this machine."""
