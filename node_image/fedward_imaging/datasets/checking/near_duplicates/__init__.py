"""Find scans that are nearly the same, such as one that was cropped, resized or given other grey values.

Only the search belongs here. `splits` and `fedward_protocol.datasets.enrolment` decide what it means for a split.
"""
