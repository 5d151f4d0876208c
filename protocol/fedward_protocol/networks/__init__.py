"""The built-in networks. Code that differs between networks reads the differences from their `BuiltInNetwork`.

The rows need no torch, so that an operator can plan with them. The networks themselves are in `fedward_imaging`.
"""
