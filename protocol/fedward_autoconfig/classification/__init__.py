"""The rules of the classification task; `rules.py` has their order."""
