# Classification without code: predict the column `diagnosis` of each site's labels.csv.
#
# On a cluster, list the classes below unless every hospital sets `share: statistics`. No GPU is needed:
#   kubectl apply -f examples/diagnosis.yaml
# On this machine:
#   fedward run examples/diagnosis.yaml --site north=sites/north --site south=sites/south
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: diagnosis
  namespace: research
spec:
  model:
    auto: {effort: quick}             # a linear head on frozen features; full fine-tunes, on GPUs
  data:
    dataset: lesions
    splitSeed: 0                      # keeps the split when you try another seed
    targets:
      - name: diagnosis               # with classes: [benign, malignant], the second is positive
  sites:
    names: [north, south]
  # training: {differentialPrivacy: {targetEpsilon: 8}}   # the scores then leave with noise too
