"""The cohorts and models that the gateway keeps, and their erasure."""
