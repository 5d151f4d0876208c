"""Which fields may leave the hospital, how often, and how fast.

These rules hold for every message. Those that depend on numbers of patients are in `scores`.
"""
