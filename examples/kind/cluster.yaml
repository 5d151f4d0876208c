# A cluster for the tutorial, which scripts/kind.sh creates. Pods run only on the workers, so their connections to the
# API server leave the node. Before 0.32, kind applies no network policy to a connection that stays on its node.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
  - role: worker
