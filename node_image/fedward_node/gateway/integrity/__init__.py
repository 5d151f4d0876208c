"""Keep budgets and audit log valid after a restore, a damage or a change of policy."""
