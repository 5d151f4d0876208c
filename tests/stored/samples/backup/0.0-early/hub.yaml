# A hub of study.example. THIS HOLDS THE KEY OF THE FEDERATION'S AUTHORITY: whoever reads it can pass for any hospital.
# Into a new cluster: install the chart fedward-hub with the values of before, then
#   kubectl apply --server-side --force-conflicts -f THIS_FILE
#   fedward invite SITE > SITE.yaml      for each site; its certificate is still good, its token was of the lost cluster
# Jobs that had not ended are held (suspend: true) and begin anew when released; what was trained lies in volumes only.
---
apiVersion: v1
data:
  tls.key: aXRzIGtleQ==
kind: Secret
metadata:
  name: ca
  namespace: default
type: Opaque
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata:
  name: north
spec:
  approval: automatic
  displayName: ''
  revoked: false
---
apiVersion: v1
kind: Namespace
metadata:
  name: fedward-site-north
  labels:
    pod-security.kubernetes.io/enforce: restricted
    app.kubernetes.io/part-of: fedward
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fedward-invitation
  namespace: fedward-site-north
rules:
- apiGroups:
  - ''
  resources:
  - serviceaccounts/token
  resourceNames:
  - fedward-site
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fedward-invitation
  namespace: fedward-site-north
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fedward-invitation
subjects:
- kind: ServiceAccount
  namespace: fedward-site-north
  name: fedward-invitation
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fedward-mailbox
  namespace: fedward-site-north
rules:
- apiGroups:
  - fedward.io
  resources:
  - sitejobs
  verbs:
  - list
  - watch
- apiGroups:
  - fedward.io
  resources:
  - sitejobs/status
  verbs:
  - patch
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - fedward-site
  verbs:
  - patch
- apiGroups:
  - ''
  resources:
  - serviceaccounts/token
  resourceNames:
  - fedward-site
  verbs:
  - create
- apiGroups:
  - ''
  resources:
  - serviceaccounts
  resourceNames:
  - fedward-invitation
  verbs:
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fedward-mailbox
  namespace: fedward-site-north
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fedward-mailbox
subjects:
- kind: ServiceAccount
  namespace: fedward-site-north
  name: fedward-site
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fedward-site-north
rules:
- apiGroups:
  - certificates.k8s.io
  resources:
  - certificatesigningrequests
  verbs:
  - create
- apiGroups:
  - certificates.k8s.io
  resources:
  - certificatesigningrequests
  resourceNames:
  - fedward-site-north
  verbs:
  - get
  - delete
- apiGroups:
  - fedward.io
  resources:
  - federatedsites
  resourceNames:
  - north
  verbs:
  - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fedward-site-north
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fedward-site-north
subjects:
- kind: ServiceAccount
  namespace: fedward-site-north
  name: fedward-invitation
- kind: ServiceAccount
  namespace: fedward-site-north
  name: fedward-site
---
apiVersion: v1
kind: Namespace
metadata:
  name: default
---
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  name: stored
  namespace: default
spec:
  aggregation:
    algorithm: FedAvg
  backoffLimit: 3
  data:
    dataset: brats
    format: auto
    modalities:
    - t1c
    - t1n
    - t2w
    - t2f
    unreadableCases: skip
    validationFraction: 0.2
  evaluation:
    every: 1
    metric: dice
  model:
    network:
      args:
        init_filters: 8
      name: SegResNet
  podTemplate:
    nodeSelector: {}
    tolerations: []
  privacy:
    filters: []
  resources: {}
  rounds:
    count: 3
    deadline: 30m
    grace: 1m
    minSites: 1
    quorum: 100%
  seed: 0
  sites:
    names:
    - north
  suspend: true
  training:
    amp: true
    batchSize: 1
    cacheRate: 1
    localEpochs: 4
    loss: DiceFocal
    optimizer:
      lr: 0.0001
      name: Adam
      weightDecay: 0
    patch:
    - 128
    - 128
    - 128
  transport:
    compression: none
    encoding: fp32
