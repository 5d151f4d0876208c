"""Read tables of labels: their files, their columns, and the scans that their rows mean."""
