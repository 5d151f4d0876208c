"""The rules of the classification task; `rules.py` has their order.

A rule belongs here if it chooses a setting of a classifier alone. Those that both tasks share are in `training`.
"""
