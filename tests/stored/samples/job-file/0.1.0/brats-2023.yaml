# Segmentation of BraTS 2023 gliomas across thirteen hospitals, with the network, the schedule and the partial sharing of
# Li et al. (2019), "Privacy-preserving Federated Brain Tumour Segmentation". Wants a GPU at each site.
#
# Put each hospital's cases in data/brats-2023/<site>/ as BraTS has them.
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
metadata: {name: site-01, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-02, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-03, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-04, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-05, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-06, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-07, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-08, labels: {tumour-board: glioma}}
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata: {name: site-09, labels: {tumour-board: glioma}}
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
metadata: {name: site-01}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-01}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-02}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-02}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-03}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-03}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-04}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-04}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-05}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-05}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-06}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-06}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-07}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-07}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-08}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-08}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-09}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-09}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-10}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-10}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-11}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-11}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-12}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-12}}
---
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {name: site-13}
spec:
  datasets:
    - name: brats
      volume: {hostPath: {path: ../data/brats-2023/site-13}}
