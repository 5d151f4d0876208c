"""The tests for a damaged or incomplete scan, which the data check, training and prediction share.

A test belongs here if it needs only one scan's voxels, and neither labels nor a model. `fedward_imaging` lists the
other checks.
"""
