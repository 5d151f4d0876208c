"""Find the cases of a folder: its layout, its scans, and their masks or classes."""
