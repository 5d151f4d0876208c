"""The rules for training and evaluation that both tasks share.

They only choose settings. The code that trains is in `fedward_imaging.training`.
"""
