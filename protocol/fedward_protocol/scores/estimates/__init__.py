"""Summaries of scores that add up over sites, and the estimates and 95% CIs that follow from them.

The statistics belong here. The rest of `scores` defines the metrics, and what a site sends of an evaluation.
"""
