site: north
federation: fed.example.org
hub:
  address: fed.example.org:443
  ca: |
    -----BEGIN CERTIFICATE-----
    MIIBszCCAVmgAwIBAgIUexampleexampleexampleexample
    -----END CERTIFICATE-----
invitation: {existingSecret: our-invitation}
policy:
  datasets: [{name: brats, format: brats2023, volume: {persistentVolumeClaim: {claimName: brats-scans}}}]
  privacy: {exactResults: true}
  schedule: {timeZone: Europe/London, windows: [{start: "19:00", end: "07:00"}]}
  gpus: {tolerations: [{key: nvidia.com/gpu, operator: Exists}]}
proxy: {url: "http://proxy.hospital.example:3128/"}
operator: {replicas: 2}
gateway: {state: {size: 100Gi, storageClass: fast}, audit: {existingClaim: our-audit}}
imageRegistry: registry.hospital.example/fedward
imagePullSecrets: [{name: registry}]
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: role, operator: Exists}]
networkPolicy: {accepted: [allow-dns@0123456789abcdef], apiServer: {cidrs: [192.0.2.10/32], ports: [6443]}, hub: {cidrs: [198.51.100.9/32]}}
monitoring: {enabled: true, labels: {release: monitoring}}
commonLabels: {cost-centre: "4711"}
commonAnnotations: {example.org/contact: radiology-it}
