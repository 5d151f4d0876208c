# Two hospitals segment an organ without any code: their datasets are in the layout of the Medical Segmentation Decathlon.
#
#   python examples/made_up_data.py volumes data/volumes
#   fedward run examples/spleen.yaml
#
# For real data take Task09_Spleen from http://medicaldecathlon.com, with patch: [96, 96, 96] and spacing: [1.5, 1.5, 2].
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: spleen
  namespace: research
spec:
  model:
    network:
      name: UNet
      args: {channels: [16, 32, 64], strides: [2, 2], num_res_units: 1, norm: instance}
  data:
    dataset: spleen
    format: decathlon
    modalities: [CT]
    regions: {spleen: [spleen]}      # what to segment, by the labels in dataset.json
  sites:
    names: [north, south]
  training:
    localEpochs: 2
    optimizer: {name: AdamW, lr: 2e-3, schedule: cosine}
    loss: DiceCE
    patch: [32, 32, 16]
  rounds:
    count: 5
    deadline: 10m
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: north}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: south}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: north}
spec:
  datasets:
    - name: spleen
      volume: {hostPath: {path: ../data/volumes/north}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: south}
spec:
  datasets:
    - name: spleen
      volume: {hostPath: {path: ../data/volumes/south}}
  privacy: {exactResults: true}
