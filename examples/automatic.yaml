# A job without settings: network, patch, normalisation and rounds follow from the sites' statistics.
#
# On a cluster, at least one hospital sets `share: statistics` for the dataset in its policy:
#   kubectl apply -f examples/automatic.yaml
#   kubectl describe fjob automatic -n research      # each choice with its reason
# On this machine:
#   fedward run examples/automatic.yaml --site north=sites/north --site south=sites/south
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: automatic
  namespace: research
spec:
  model:
    auto: {}                          # or {effort: full}
  data:
    dataset: brats
    splitSeed: 0           # keeps the split when you try another seed
  sites:
    names: [north, south]
  # resources: {gpu: {count: 1}}      # with GPUs the effort is full, without them quick
  # rounds: {count: 20}               # any field that you set wins
