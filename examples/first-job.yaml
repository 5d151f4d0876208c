# The job of docs/tutorials/tutorial-cluster.md: two hospitals train on the scans of `fedward phantom`.
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: first
  namespace: research
spec:
  model:
    network:
      name: UNet
      args: {channels: [16, 32, 64], strides: [2, 2], num_res_units: 1, norm: instance}
  data:
    dataset: brats
    splitSeed: 0           # keeps the split when you try another seed
  sites:
    names: [north, south]
  training:
    localEpochs: 6
    batchSize: 1
    optimizer: {name: Adam, lr: 0.002}
    loss: DiceCE
    patch: [32, 32, 32]
  rounds:
    count: 3
