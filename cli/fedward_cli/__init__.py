"""The `fedward` command: local runs, plans, phantom data, reports.

This package offers programs `api`, and `split_dataset` of `data.split`. All else is internal; see CONTRIBUTING.md.
"""
