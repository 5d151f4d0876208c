"""The audit log, which records everything that leaves the hospital."""
