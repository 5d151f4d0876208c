"""Local runs, which use the same processes, certificates and protocol as a cluster on one machine."""
