"""Apply a trained model to scans without labels.

It calls the same inference as validation. The command and its files are in `fedward_cli.prediction`.
"""
