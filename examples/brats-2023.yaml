# Segmentation of BraTS 2023 gliomas across thirteen hospitals, with the network, the schedule and the partial sharing of
# Li et al. (2019), "Privacy-preserving Federated Brain Tumour Segmentation". Wants a GPU at each site.
#
# Divide BraTS's training cases among the sites below, and start it:
#   fedward data split BRATS_FOLDER data/brats-2023 --sites 13
#   fedward run examples/brats-2023.yaml
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: brats-2023
  namespace: research
spec:
  model:
    network:
      name: SegResNet
      args: {init_filters: 8}
  data:
    dataset: brats
    format: brats2023
    modalities: [t1c, t1n, t2w, t2f]
  sites:
    selector:
      matchLabels: {tumour-board: glioma}
  seed: 2019
  training:
    localEpochs: 2
    batchSize: 1
    optimizer: {name: Adam, lr: 1e-4}
    loss: DiceFocal
    amp: true
    patch: [128, 128, 128]
    mirror: [0, 1, 2]
    cacheRate: 0.5
    weightCap: 100
  rounds:
    count: 300
    quorum: 80%
    minSites: 3
    deadline: 2h
    grace: 5m
  aggregation:
    algorithm: FedAvg
  privacy:
    filters:
      - {name: percentile, keep: 0.4}
  evaluation:
    every: 5
    metric: dice
  transport:
    compression: zstd
  resources:
    gpu: {count: 1}
    cpu: "8"
    memory: 32Gi
  backoffLimit: 10
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: north, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: south, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: east, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: west, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-5, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-6, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-7, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-8, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-9, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-10, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-11, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-12, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-13, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: north}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/north}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: south}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/south}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: east}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/east}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: west}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/west}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-5}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-5}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-6}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-6}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-7}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-7}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-8}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-8}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-9}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-9}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-10}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-10}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-11}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-11}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-12}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-12}}
  privacy: {exactResults: true}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-13}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-13}}
  privacy: {exactResults: true}
