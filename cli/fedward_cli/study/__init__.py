"""What a hospital signs: the review of a job beforehand, and the summary of its audit log afterwards.

Its readers are data-protection officers. `report` addresses researchers, and `privacy` words the guarantees for both.
"""
