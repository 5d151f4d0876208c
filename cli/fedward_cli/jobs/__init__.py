"""Build, read, check and save the FederatedJob of a command."""
