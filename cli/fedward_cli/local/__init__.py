"""Local runs, which use the same processes, certificates and protocol as a cluster on one machine.

Starting, resuming and continuing a run belong here. `jobs` builds the job, and `observation` records its progress.
"""
