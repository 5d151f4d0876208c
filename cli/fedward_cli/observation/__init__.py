"""Observe a job at its aggregator, on this machine or in a cluster, and turn what it reports into records.

`records` defines what is stored, and `terminal` and `report` show it.
"""
