"""The hub role.

The hub creates a job's first model, because a site's filters work only on differences. The aggregator has no torch, so
an init container runs the training program once, without data or network. Hospitals can reach the aggregator, so it has
no Kubernetes token, and the operator connects to it to read its progress.

A site's membership is a ServiceAccount that its FederatedSite owns. Tokens end with it, and aggregators refuse older
certificates. So there is no revocation list that a deletion or a restore could lose.
"""
