"""Define a job whose model stores a scan profile, and read that profile."""

import numpy as np

from fedward_protocol.tensors import read_tensors

JOB = """
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata: {name: lesions}
spec:
  sites: {names: [north]}
  model: {network: {name: UNet, args: {channels: [8, 8], strides: [2], num_res_units: 1}}}
  data: {dataset: data, modalities: [image], regions: {lesion: [lesion]}}
  training: {patch: [64, 48], localSteps: 15, optimizer: {lr: 0.02}, predictionChecks: true}
  evaluation: {every: 2}
  rounds: {count: 2}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: north}
spec:
  datasets: [{name: data, volume: {hostPath: {path: data}}}]
  privacy: {exactResults: true, minCases: 0}
  keepModels: 1
"""


def profile_values(weights):
    return np.count_nonzero(read_tensors(weights)["scan_profile"])
