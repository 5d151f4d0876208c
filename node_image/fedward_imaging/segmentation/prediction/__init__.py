"""Apply a trained model to scans without labels."""
