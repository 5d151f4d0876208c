# The first four settings are in the file that the hub's administrator sends you (`fedward invite`).

# Name of the hospital in the federation.
site: ""
# Domain of the federation.
federation: ""
hub:
  # Address of the hub, as host:port. The only address outside the cluster that Fedward connects to.
  address: ""
  # Certificate authority of the hub's API server, PEM.
  ca: ""
  # Name in the certificate of the hub's API server. Default: kubernetes.default.svc.
  serverName: ""
invitation:
  # One-time token. Not needed any more once the site has joined.
  token: ""
  # Existing Secret with the key token, instead of the token above.
  existingSecret: ""

# What the hospital allows: datasets, GPUs, privacy, approval. No job runs without a policy. Start from
# examples/data.yaml. `kubectl explain sitepolicy.spec` lists all fields.
policy: {}

# HTTP proxy for connections to the hub.
proxy:
  # Address of the proxy, for example http://proxy.hospital.example:3128.
  url: ""
  # Existing Secret with the key HTTPS_PROXY: http://USER:PASSWORD@HOST:PORT. Also set networkPolicy.hub.port.
  existingSecret: ""
  # Further hosts to connect to without the proxy.
  noProxy: []
# DNS domain of this cluster, such as cluster.local. Connections to its names do not use the proxy.
clusterDomain: ""

# The operator checks each job against the policy and starts the training.
operator:
  # With 2 replicas, the second takes over within seconds if the first stops, and after a minute if it is lost.
  replicas: 1
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  # Settings of its pods, as in Kubernetes. The chart adds the label selector to each spread constraint.
  priorityClassName: ""
  affinity: {}
  topologySpreadConstraints: []
  env: []

# The gateway applies the privacy filters. Everything that the training sends passes through it.
gateway:
  # Volume for the privacy ledger, updates in transfer and received models. It stays when the chart is uninstalled.
  # Models take half of it at most; keepModels in the policy sets their number.
  state:
    size: 50Gi
    # Default: the cluster's default StorageClass. It cannot be changed later. Also the default for trainers' state.
    storageClass: ""
    # Existing PersistentVolumeClaim to use instead. Helm refuses an upgrade that leaves it out again.
    existingClaim: ""
  # Volume for the audit log. It stays when the chart is uninstalled.
  audit:
    size: 5Gi
    storageClass: ""
    existingClaim: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}
  # Settings of its pod, as in Kubernetes.
  priorityClassName: ""
  affinity: {}
  env: []

# Counts the usable cases of each dataset. For the resources of training, see limits in the policy.
# The check of the speed has the same resources, except that the policy's limits.cpu replaces a CPU limit.
# A limit below one core can make a GPU seem slower than it is.
inspection:
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    # One scan at a time is in memory, and about 15 kB for each case. This holds 500,000 2D images.
    limits: {memory: 8Gi}

# Registry that the images are pulled from, for example registry.hospital.example/fedward.
imageRegistry: ""
# The default tag is the version of the chart, with the digest of the release or of `make push` in that registry.
# A tag that you set may include a digest, as in 0.14.0@sha256:..., and an upgrade does not change it.
images:
  operator: {repository: fedward-operator, tag: ""}
  gateway: {repository: fedward-gateway, tag: ""}
  trainer: {repository: fedward-trainer, tag: ""}
# IfNotPresent, Always or Never.
imagePullPolicy: IfNotPresent
# Secrets for the registry, for example [{name: registry}].
imagePullSecrets: []

# Nodes that the operator and the gateway may run on. For training, see gpus in the policy.
nodeSelector: {}
# Node taints that they tolerate.
tolerations: []

# Set to true on OpenShift.
openshift: false
# User and groups of all pods if your cluster prescribes them, for example {runAsUser: 12345, fsGroup: 12345}.
podSecurityContext: {}

crds:
  # Install and upgrade the custom resource definitions. They stay when the chart is uninstalled.
  # Those of another Fedward release in this cluster are left to it. With Argo CD, set this to false instead.
  enabled: true

# All traffic that Fedward does not need is denied.
networkPolicy:
  # Create the network policies of this chart. That of the training pods always exists.
  enabled: true
  # No trainer or inspection runs while another NetworkPolicy allows it further connections, unless that policy is listed
  # here as NAME@DIGEST, which `fedward doctor` prints. A researcher's code can send scans through an accepted policy.
  accepted: []
  # Pods that may read metrics, as a list of NetworkPolicy peers.
  scrapers:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  # DNS servers, as a list of NetworkPolicy peers. `openshift` adds those of OpenShift. If the list is empty, pods may
  # reach any address on dnsPorts. Pods that run a researcher's code never reach DNS.
  dns: []
  # Ports that the pods of the DNS servers listen on.
  dnsPorts: [53]
  # Addresses and ports of the API server. To find them: kubectl get endpointslices kubernetes
  # If you use Cilium, do not change cidrs, because Cilium does not match nodes by their addresses.
  apiServer:
    cidrs: [0.0.0.0/0, "::/0"]
    ports: [443, 6443, 16443]
  hub:
    # Addresses of the hub, or of your proxy. Restrict this to what you need.
    cidrs: [0.0.0.0/0, "::/0"]
    # Default: the port in hub.address or proxy.url.
    port: null

monitoring:
  # Create monitors, alert rules and Grafana dashboards. Requires the Prometheus Operator.
  enabled: false
  # Labels that your Prometheus selects monitors and rules by, for example release: kube-prometheus-stack.
  labels: {}
  # Address of the folder that contains docs/reference/alerts.md, for the links in alerts. Released charts have a default.
  runbookUrl: ""

# Labels and annotations for all objects of this chart and all pods, including those that the operator creates.
# Sidecars of Istio and Linkerd are kept out: the network policies block their control plane, and connections are
# encrypted without them.
# Istio's ambient mode is turned off too, because the network policies block its port.
commonLabels: {}
commonAnnotations: {}
