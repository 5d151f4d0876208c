"""What every rule works on: a job's unfinished spec, its earlier model and its sites' capabilities.

It chooses no setting. The rules are in `segmentation`, `classification` and `training`.
"""
