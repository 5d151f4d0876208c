"""Keep budgets and audit log valid after a restore, a damage or a change of policy.

It decides whether the gateway may continue. The stored forms are in `budgets`, `audit_log` and `storage`.
"""
