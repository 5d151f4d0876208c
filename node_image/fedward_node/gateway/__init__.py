"""The gateway: the hospital's only connection to the hub. It filters updates, and records what it sends.

Every rule that protects patients from a job belongs here, because the hospital controls the gateway and does not trust
the `trainer`.
"""
