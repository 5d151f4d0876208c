"""The rules of the segmentation task; `rules.py` has their order.

A rule belongs here if it chooses a setting of a segmentation alone. Those that both tasks share are in `training`.
"""
