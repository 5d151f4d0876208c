"""The sites' combined statistics, and the input channels that follow from them.

Both tasks read the statistics through this package. `fedward_imaging.survey` computes them at each site.
"""
