"""Read the voxels of cases, and find what is wrong with them. `scans` reads one case, and `checks` judges it.

`cache` keeps the results until a file changes, and `near_duplicates` finds scans that look alike.
"""
