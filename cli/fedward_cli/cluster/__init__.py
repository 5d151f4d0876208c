"""Commands for a cluster. They run kubectl, so they support every way to log in that kubectl supports.

The same work on one machine is in `local`. Both follow a running job through `observation`.
"""
