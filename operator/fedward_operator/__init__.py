"""The Kubernetes operator: custom resources and how they are reconciled.

This package is internal, and offers programs nothing.

Kopf watches Fedward's kinds, and informers watch the others. Every change queues one reconciliation of the whole job,
because a job depends on pods and heartbeats as much as on its spec. A reconciler reads the caches, calls the pure
function `decide`, applies the objects, and writes the status.

The CRDs are generated from the models in `api`. There are no webhooks, so a rule across fields is written twice: as a
validator and as CEL.
"""
