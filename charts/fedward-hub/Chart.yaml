apiVersion: v2
name: fedward-hub
description: The coordinating centre of a Fedward federation, which trains one medical-imaging model across hospitals without moving patient data.
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.30.0-0"
keywords: [federated learning, medical imaging, monai, operator]
maintainers:
  - {name: The Fedward authors}
dependencies:
  - {name: common, version: 0.14.0, repository: file://../common}
