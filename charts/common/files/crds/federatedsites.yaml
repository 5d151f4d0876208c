# Made by `make crds` from fedward_operator.api.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: federatedsites.fedward.io
spec:
  group: fedward.io
  scope: Cluster
  names:
    kind: FederatedSite
    listKind: FederatedSiteList
    plural: federatedsites
    singular: federatedsite
    shortNames:
    - fsite
    categories:
    - fedward
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Connected
      type: string
      jsonPath: .status.conditions[?(@.type=="Connected")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Connected")].reason
    - name: GPUs
      type: string
      jsonPath: .status.gpus
    - name: Version
      type: string
      jsonPath: .status.version
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Hospital
      type: string
      jsonPath: .spec.displayName
      priority: 1
    - name: Datasets
      type: string
      jsonPath: .status.datasets
      priority: 1
    - name: Cases
      type: string
      jsonPath: .status.cases
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: A hospital that was invited to the federation; its labels are what jobs select by
        properties:
          spec:
            type: object
            description: Specification of a FederatedSite.
            properties:
              displayName:
                type: string
                description: Name of the hospital
                default: ''
                maxLength: 128
              approval:
                type: string
                description: Whether the hub signs an invited site's certificate itself or waits for approval
                default: automatic
                enum:
                - automatic
                - manual
              revoked:
                type: boolean
                description: 'Remove the site from the federation: it loses access and gets no certificate'
                default: false
            default: {}
          status:
            type: object
            description: Status of a FederatedSite.
            properties:
              observedGeneration:
                type: integer
                description: Generation that this status describes
                default: 0
                minimum: 0
              lastSeen:
                type: string
                description: Last heartbeat of a site that is not connected
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              version:
                type: string
                description: Version of the site's operator
                default: ''
                pattern: ^[ -~]*$
                maxLength: 64
              gpus:
                type: integer
                description: GPUs that the site allocates to one trainer
                default: 0
                minimum: 0
                maximum: 1024
              devices:
                type: object
                description: Measured speed and memory; jobs assume them if left out
                properties:
                  cpu:
                    type: object
                    description: The CPU
                    required:
                    - cores
                    - stepSeconds
                    properties:
                      cores:
                        type: number
                        description: The node's cores; at the hub, the policy's limit if any
                        minimum: 0.001
                        maximum: 4096
                      stepSeconds:
                        type: number
                        description: A step of the default plan on one core, as a class
                        minimum: 0.001
                        maximum: 1000000.0
                      mobileNetSeconds:
                        type: number
                        description: As much arithmetic in a MobileNet, as a class
                        minimum: 0.001
                        maximum: 1000000.0
                  gpu:
                    type: object
                    description: The GPU
                    required:
                    - memoryGibibytes
                    properties:
                      memoryGibibytes:
                        type: integer
                        description: Its memory, rounded
                        minimum: 0
                        maximum: 4096
                      stepSeconds:
                        type: number
                        description: A step of the default plan, as a class
                        minimum: 0.001
                        maximum: 1000000.0
              datasets:
                type: array
                description: Datasets that jobs can use
                default: []
                maxItems: 64
                items:
                  type: string
                  pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
              cases:
                type: object
                description: Cases per dataset, if the hospital publishes them
                maxProperties: 64
                additionalProperties:
                  type: integer
                  minimum: 0
                  maximum: 10000000
              certificateExpires:
                type: string
                description: Expiry of the site's certificate, which is renewed before
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              conditions:
                type: array
                description: Conditions
                default: []
                maxItems: 16
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                items:
                  type: object
                  description: A condition, as in metav1.Condition.
                  required:
                  - type
                  - status
                  - lastTransitionTime
                  - reason
                  properties:
                    type:
                      type: string
                      description: Type
                      pattern: ^[A-Za-z]{1,64}$
                    status:
                      type: string
                      description: Status
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                    observedGeneration:
                      type: integer
                      description: Generation that this condition describes
                      default: 0
                      minimum: 0
                    lastTransitionTime:
                      type: string
                      description: When the status last changed
                      pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                    reason:
                      type: string
                      description: Machine-readable cause
                      pattern: ^[A-Za-z]{1,64}$
                    message:
                      type: string
                      description: Explanation
                      default: ''
                      maxLength: 8192
        required:
        - spec
        x-kubernetes-validations:
        - rule: size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z0-9][-a-z0-9]*$')
          message: a site's name has at most 40 characters and no dot
