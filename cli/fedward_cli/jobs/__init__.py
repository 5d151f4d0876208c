"""Build the FederatedJob that a CLI command works on from options or a job file, check it, and save it.

Everything here happens before a job starts. `local` runs it, and `fedward_autoconfig` has the rules that choose its
settings.
"""
