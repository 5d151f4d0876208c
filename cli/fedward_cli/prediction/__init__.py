"""`fedward predict`. Each built-in task has a module of its name here, with a function `predict(model, options)`.

Inputs, output files and pages belong here. The networks and their inference are in `fedward_imaging`.
"""
