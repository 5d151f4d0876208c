"""Check and split datasets on this machine.

This package has the commands `fedward data` and `fedward phantom`, and their output. The rules for reading a dataset
are in `fedward_imaging.datasets`, and the checks in `fedward_imaging.survey`.
"""
