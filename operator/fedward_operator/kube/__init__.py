"""The client, caches and work queues for a Kubernetes API server.

Nothing here depends on what a federated job is. `hub` and `site` have those decisions, and `roles` connects both.
"""
