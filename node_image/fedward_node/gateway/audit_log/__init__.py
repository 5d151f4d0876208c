"""The audit log, which records everything that leaves the hospital.

Its format and its hash chain belong here. `integrity` decides whether a restored log can be continued.
"""
