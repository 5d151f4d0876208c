# The hub of study.example. THIS CONTAINS THE KEY OF THE AUTHORITY: whoever reads it can impersonate any hospital.
# To restore it, install the chart fedward-hub with the same values, then:
#   kubectl apply --server-side --force-conflicts -f THIS_FILE
#   fedward invite SITE > SITE.yaml      for each site
# Unfinished jobs are suspended, and start from the beginning when resumed. Models are not included.
---
apiVersion: v1
data:
  tls.key: aXRzIGtleQ==
kind: Secret
metadata:
  annotations: {}
  name: ca
  namespace: default
type: Opaque
---
apiVersion: fedward.io/v1alpha1
kind: FederatedSite
metadata:
  annotations: {}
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
apiVersion: v1
kind: ResourceQuota
metadata:
  name: fedward-site
  namespace: fedward-site-north
spec:
  hard:
    count/leases.coordination.k8s.io: '3'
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
  name: fedward-invitation
  namespace: fedward-site-north
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fedward-standby
  namespace: fedward-site-north
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fedward-invitation
subjects:
- kind: ServiceAccount
  name: fedward-standby
  namespace: fedward-site-north
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: fedward-site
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
- apiGroups:
  - ''
  resources:
  - secrets
  resourceNames:
  - fedward-standby
  verbs:
  - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: fedward-site
  namespace: fedward-site-north
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: fedward-site
subjects:
- kind: ServiceAccount
  name: fedward-site
  namespace: fedward-site-north
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: fedward-site-north
  labels:
    app.kubernetes.io/part-of: fedward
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: fedward-site-north
  labels:
    app.kubernetes.io/part-of: fedward
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: fedward-site-north
subjects:
- kind: ServiceAccount
  name: fedward-invitation
  namespace: fedward-site-north
- kind: ServiceAccount
  name: fedward-site
  namespace: fedward-site-north
---
apiVersion: v1
kind: Namespace
metadata:
  name: default
---
apiVersion: fedward.io/v1alpha1
kind: FederatedJob
metadata:
  annotations: {}
  name: stored
  namespace: default
spec:
  backoffLimit: 3
  data:
    dataset: brats
  evaluation: {}
  model:
    local: []
    network:
      args:
        init_filters: 8
  podTemplate:
    nodeSelector: {}
    tolerations: []
  privacy:
    filters: []
  resources: {}
  rounds:
    count: 3
    grace: 1m
    minSites: 1
    quorum: 100%
  seed: 0
  sites:
    names:
    - north
  suspend: true
  training:
    localEpochs: 4
    optimizer: {}
  transport:
    compression: none
