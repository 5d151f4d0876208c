"""Build the FederatedJob that a CLI command works on from options or a job file, check it, and save it."""
