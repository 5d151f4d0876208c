"""Detect faulty labels by comparing them with the model's predictions, at each site and then across sites.

The evidence that leaves a site, and the hub's verdicts, belong here. `fedward_imaging.label_check` works on the single
cases.
"""
