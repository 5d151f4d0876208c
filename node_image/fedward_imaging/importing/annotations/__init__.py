"""Import the outlines that annotation tools export as a data set of scans and masks.

There is a reader for each format. `painting` turns the outlines into masks, and `run` carries out the import.
"""
