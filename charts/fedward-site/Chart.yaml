apiVersion: v2
name: fedward-site
description: A hospital's part of a Fedward federation. Trains on the hospital's own data under the hospital's own rules.
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.30.0-0"
keywords: [federated learning, medical imaging, monai, operator]
maintainers:
  - {name: The Fedward authors}
dependencies:
  - {name: common, version: 0.14.0, repository: file://../common}
