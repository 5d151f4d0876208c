"""What metrics mean, a site's summaries of an evaluation, and the estimates that pool them.

It works on summaries alone. `fedward_imaging` scores the single cases, and the gateway decides which summaries leave.
"""
