"""The privacy budgets: what a release costs, and what each dataset has spent.

The ledger and its charges belong here. `fedward_protocol.privacy` has the arithmetic, and `updates` and `scores` add
the noise.
"""
