"""Train several variants of one job as ordinary local runs with the same test patients.

This package decides what is trained. `report.paired` computes the differences between the finished runs.
"""
