# Four hospitals of very different size train one brain-tumour segmentation model together.
# The data are made up by `fedward phantom`; see docs/how-to/data.md for real ones.
#
#   fedward phantom data/phantom
#   fedward run examples/brain-tumour.yaml
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: brain-tumour
  namespace: research
spec:
  model:
    network:
      name: UNet
      args: {channels: [16, 32, 64], strides: [2, 2], num_res_units: 1, norm: instance}
  data:
    dataset: brats
    format: brats2023
    modalities: [t1c, t1n, t2w, t2f]
  sites:
    names: [north, south, east, west]
  seed: 1
  training:
    localEpochs: 4
    batchSize: 1
    optimizer: {name: Adam, lr: 2e-3}
    loss: DiceCE
    patch: [32, 32, 32]
  rounds:
    count: 6
    quorum: 75%        # three of the four close a round at its deadline
    minSites: 3
    deadline: 10m
    grace: 30s
  aggregation:
    algorithm: FedAvg
  evaluation:
    every: 1
    metric: dice
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: north, labels: {size: large}}
spec: {displayName: North University Hospital}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: south, labels: {size: medium}}
spec: {displayName: South General Hospital}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: east, labels: {size: small}}
spec: {displayName: East District Hospital}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: west, labels: {size: small}}
spec: {displayName: West District Hospital}
---
# What each hospital says: which folder is its dataset, and what must happen to an update before it leaves.
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: north}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/phantom/north}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: south}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/phantom/south}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: east}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/phantom/east}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: west}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/phantom/west}}
  privacy: {exactResults: true}
