"""Provide a dataset's cases to a researcher's own training program.

The module `fedward` imports this package only when it is needed.
"""
