"""The parts of the label check that segmentation and classification share: ranking cases, and drawing them.

The label check compares a site's labels with a model's predictions, to find labels that may be wrong.
"""
