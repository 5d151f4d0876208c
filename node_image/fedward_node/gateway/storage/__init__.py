"""The cohorts and models that the gateway keeps, and their erasure.

The ledger is in `budgets`, and the log in `audit_log`.
"""
