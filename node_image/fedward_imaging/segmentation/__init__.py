"""The built-in segmentation task.

Preprocessing, networks, inference and scores belong here. It never imports `classification`; what both need is in
`training`.
"""
