"""Find the cases of a folder: its layout, its scans, and their masks or classes.

It reads names and descriptions, and looks into masks only to distinguish them from scans. `splits` then groups the
cases, and `voxels` checks them.
"""
