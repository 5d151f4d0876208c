"""Find the predictions that a person should check: those of unfamiliar scans, and those of low confidence.

A check belongs here if it needs a trained model, but no label. `label_check` has those that need both.
"""
