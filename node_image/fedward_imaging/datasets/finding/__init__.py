"""Turn a snapshot into a table of cases. `tasks.find_table` is the entry, and `assignment.assign` the common end.

`masked`, `classified` and `unlabelled` find the files of each case for their kind of job.
"""
