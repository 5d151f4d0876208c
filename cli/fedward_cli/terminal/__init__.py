"""Show a job's progress and its result on a terminal.

Only layout belongs here. The figures come from `records`, and the warnings from `report.findings`.
"""
