"""The built-in classification task: a pretrained backbone with a linear head, or fine-tuned.

Networks, inference and scores belong here. It never imports `segmentation`; what both need is in `training`.
"""
