# Domain of the federation, for example fed.example.org. Required. It is part of every certificate and cannot be
# changed later. It does not have to exist in DNS if ingressProxy.host is set.
domain: ""

# Namespaces in which jobs run. The operator can read Secrets and start pods only there; ["*"] means all namespaces.
# Helm creates those that are missing, and never deletes one; with Argo CD or `helm template`, create them yourself.
researchNamespaces: [research]

# The ingress proxy is the only address that hospitals connect to. It forwards TLS connections without decrypting them.
ingressProxy:
  # Address that hospitals connect to: a DNS name, an IPv4 address or [an IPv6 address]. Default: the domain.
  host: ""
  # Port that hospitals connect to.
  port: 443
  replicas: 2
  # Connections that one public address may hold to each replica; 0 for no limit. Needs externalTrafficPolicy Local.
  connectionsPerAddress: 512
  service:
    # LoadBalancer, NodePort or ClusterIP.
    type: LoadBalancer
    # Local shows the proxy the hospitals' addresses, and Cluster hides them. Default: Local for a LoadBalancer.
    externalTrafficPolicy: ""
    # Default: fedward-ingress-proxy. A load balancer gets a new address if this changes.
    name: ""
    # Port of the Service, if a firewall forwards to another one. Default: ingressProxy.port.
    port: null
    # Port on each node. Default: chosen by Kubernetes.
    nodePort: null
    # The hospitals' addresses, as CIDRs. Required for a LoadBalancer, because whoever reaches it also reaches this
    # cluster's API server. If your firewall sets that limit, write [0.0.0.0/0].
    loadBalancerSourceRanges: []
    # Annotations for your load balancer. On AWS it is internal, so that hospitals cannot reach it, unless you set
    # service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
    annotations: {}
  # DNS server of this cluster: a DNS name, an IPv4 address or [an IPv6 address]. Default: the pod's own.
  resolver: ""
  resources:
    requests: {cpu: 50m, memory: 32Mi}
    limits: {memory: 128Mi}
  # Settings of its pods, as in Kubernetes. The chart adds the label selector to each spread constraint.
  priorityClassName: ""
  affinity: {}
  topologySpreadConstraints: []
  env: []

# The operator runs the FederatedJobs.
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

# Each job has its own aggregator with a volume for updates and models.
aggregator:
  # Size of the volume.
  storage: 20Gi
  # Request less if the job's plan shows that its model needs less.
  fitStorage: true
  # StorageClass of the volume. Default: the cluster's default.
  storageClass: ""
  # Of each container that the operator starts for a job. The one that creates the first model needs the most memory.
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 4Gi}

# The certificate authority that signs all certificates of the federation.
authority:
  # Existing Secret with tls.crt, tls.key and ca.crt, for example from cert-manager.
  # Default: the operator creates the authority in the Secret fedward-authority.
  existingSecret: ""

sites:
  # Lifetime of a hospital's certificate, which is renewed automatically. The alerts expect at least 504h (21 days).
  certificateLife: 720h

# Registry that the images are pulled from, for example registry.example.org/fedward.
imageRegistry: ""
# The default tag is the version of the chart, with the digest of the release or of `make push` in that registry.
# A tag that you set may include a digest, as in 0.14.0@sha256:..., and an upgrade does not change it.
images:
  operator: {repository: fedward-operator, tag: ""}
  ingressProxy: {repository: fedward-ingress-proxy, tag: ""}
  aggregator: {repository: fedward-aggregator, tag: ""}
  trainer: {repository: fedward-trainer, tag: ""}
  tracker: {repository: fedward-tracker, tag: ""}
# IfNotPresent, Always or Never.
imagePullPolicy: IfNotPresent
# Secrets for the registry, for example [{name: registry}]. They must also exist in each namespace that runs jobs.
imagePullSecrets: []

# Nodes that the pods may run on, including those of jobs.
nodeSelector: {}
# Node taints that the pods tolerate.
tolerations: []

# DNS domain of this cluster.
clusterDomain: cluster.local

# Set to true on OpenShift.
openshift: false
# User and groups of all pods if your cluster prescribes them, for example {runAsUser: 12345, fsGroup: 12345}.
podSecurityContext: {}

crds:
  # Install and upgrade the custom resource definitions. They stay when the chart is uninstalled.
  enabled: true

# All traffic that Fedward does not need is denied.
networkPolicy:
  # Create the network policies of this chart. Those of the aggregators always exist.
  enabled: true
  # Test that a job's pod is isolated before a researcher's code runs in it.
  verify: true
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

monitoring:
  # Create monitors, alert rules and Grafana dashboards. Requires the Prometheus Operator.
  enabled: false
  # Labels that your Prometheus selects monitors and rules by, for example release: kube-prometheus-stack.
  labels: {}
  # Address of the folder that contains docs/reference/alerts.md, for the links in alerts. Released charts have a default.
  runbookUrl: ""

# Log jobs to MLflow.
tracking:
  enabled: false
  # Your MLflow servers, as a list of NetworkPolicy peers, for example ipBlock: {cidr: 192.0.2.7/32}.
  servers:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: mlflow}}
  # Ports of the MLflow servers. For a server in this cluster, the port of its pods.
  ports: [443, 5000]

# Labels and annotations for all objects of this chart and all pods, including those that the operator creates.
# Sidecars of Istio and Linkerd are kept out: the network policies block their control plane, and connections are
# encrypted without them.
# Istio's ambient mode is turned off too, because the network policies block its port.
commonLabels: {}
commonAnnotations: {}
