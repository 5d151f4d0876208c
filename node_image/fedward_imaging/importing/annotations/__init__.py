"""From the outlines of annotation tools to a data set: a reader for each format, then `painting` and `run`."""
