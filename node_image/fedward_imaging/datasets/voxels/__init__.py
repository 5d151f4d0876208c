"""Read the scans and labels of a case into memory, and check them.

A check belongs here if one case shows the fault, and its answer decides whether that case can be used.
`fedward_imaging` lists the other checks.
"""
