"""The folder of a run, whether it ran on this machine or in a cluster."""
