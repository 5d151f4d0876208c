"""Import the outlines that annotation tools export as a dataset of scans and masks.

There is a reader for each format. `painting` turns the outlines into masks, and `run` carries out the import.

To add a format, write a reader that returns a `Picture` for each image. Add it to `_READERS` in `run`, and to `Tool`
and `_SIGNS` in `datasets.annotation_files`.
"""
