"""Make cases from files whose meaning is known: by patterns, by a table, or by a standard layout.

`case_list` builds the cases of every description, whether the hospital has written it or `guessing` has proposed it.
"""
