"""A hub and three hospitals, installed with the charts on real clusters."""
