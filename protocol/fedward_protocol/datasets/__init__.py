"""What sites and the hub agree on about datasets: spellings, the split, statistics and warnings.

Code belongs here if an operator or a gateway needs it, because neither imports `fedward_imaging`, which reads the
scans.
"""
