"""The one account of what a job lets leave a site, for review, plan, model card and audit export."""
