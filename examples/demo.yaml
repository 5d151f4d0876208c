# The job of `make demo`: four hospitals train one model on synthetic MRI of brain tumours.
# The scans and the numbers of patients were chosen to show a gain over training alone, so that gain
# is no evidence. docs/reference/benchmarks.md has the results on real scans.
#
#   fedward phantom --realistic data/synthetic-mri
#   fedward run examples/demo.yaml --site north=data/synthetic-mri/north --site south=data/synthetic-mri/south \
#     --site east=data/synthetic-mri/east --site west=data/synthetic-mri/west
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: synthetic-mri
  namespace: research
spec:
  model:
    auto: {effort: quick}     # the network and its settings follow from the data
  data:
    dataset: gliomas
    testFraction: 0.2         # scores the test patients, whom these hospitals list in split.json
  sites:
    names: [north, south, east, west]
  evaluation:
    trainAlone: true          # each hospital also trains a model of its own, for comparison
  # These shorten the training to a few minutes. Leave them out for real data.
  rounds:
    count: 5
  training:
    localSteps: 12            # the same everywhere, so a small hospital alone does not simply train less
    batchSize: 4
