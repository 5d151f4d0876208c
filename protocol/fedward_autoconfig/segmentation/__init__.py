"""The rules of the segmentation task; `rules.py` has their order."""
