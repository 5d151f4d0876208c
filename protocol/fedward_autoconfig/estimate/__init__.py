"""The one estimate of a job, by site and phase. Its duration, deadline, traffic and disk space derive from it.

`costs.py` has the assumed cost of one step, case and round. `phases.py` multiplies these by the plan's counts, and
`choices.py` completes an automatic job from the result.
"""
