"""The code that all parts of Fedward share.

It defines the plan, the gRPC messages, the tensor files, the identities of sites and jobs, and the codes that say why
something was refused.

This package offers programs `plan.Plan`. All else is internal; see CONTRIBUTING.md.
"""
