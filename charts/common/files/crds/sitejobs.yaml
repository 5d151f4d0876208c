# Made by `make crds` from fedward_operator.api.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sitejobs.fedward.io
spec:
  group: fedward.io
  scope: Namespaced
  names:
    kind: SiteJob
    listKind: SiteJobList
    plural: sitejobs
    singular: sitejob
    shortNames:
    - sjob
    categories:
    - fedward
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: State
      type: string
      jsonPath: .status.state
    - name: From
      type: string
      jsonPath: .spec.job.namespace
    - name: Queue
      type: string
      jsonPath: .status.queuePosition
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Job
      type: string
      jsonPath: .spec.job.name
      priority: 1
    - name: Attempt
      type: string
      jsonPath: .spec.attempt
      priority: 1
    - name: Approved By
      type: string
      jsonPath: .status.approval.user
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.message
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: 'One site''s part in a job: the hub writes the spec, the hospital the status'
        properties:
          spec:
            type: object
            description: What the hub requests from a site.
            required:
            - job
            - site
            - federation
            - attempt
            - aggregator
            - plan
            - planDigest
            - dataset
            properties:
              job:
                type: object
                description: The FederatedJob
                required:
                - namespace
                - name
                - uid
                properties:
                  namespace:
                    type: string
                    description: Its namespace at the hub
                    pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  name:
                    type: string
                    description: Its name
                    pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  uid:
                    type: string
                    description: Its uid at the hub
                    minLength: 8
                    maxLength: 64
              site:
                type: string
                description: Name of the site
                pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
              federation:
                type: string
                description: The SPIFFE trust domain
                pattern: ^[a-z0-9.-]{1,253}$
              attempt:
                type: integer
                description: Rises each time the job resumes
                minimum: 1
                maximum: 1000000
              suspend:
                type: boolean
                description: Stop the trainer; it can resume later
                default: false
              aggregator:
                type: object
                description: Address that the gateway connects to
                required:
                - address
                - serverName
                properties:
                  address:
                    type: string
                    description: Host and port to connect to
                    pattern: ^[^\s/]{1,253}:[0-9]{1,5}$
                    maxLength: 259
                  serverName:
                    type: string
                    description: The name in its certificate
                    minLength: 1
                    maxLength: 253
              plan:
                type: string
                description: The resolved plan, JSON in its canonical form
                maxLength: 1200000
              planDigest:
                type: string
                description: SHA-256 of the plan
                pattern: ^[0-9a-f]{64}$
              dataset:
                type: string
                description: Name of a dataset in the SitePolicy
                pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
              image:
                type: string
                description: Trainer image; the site's own if left out
                pattern: ^[A-Za-z0-9][-A-Za-z0-9._:/]{0,255}(@sha256:[0-9a-f]{64})?$
                maxLength: 512
              resources:
                type: object
                description: Resources of the trainer
                default: {}
                properties:
                  gpu:
                    type: object
                    description: GPUs
                    properties:
                      resource:
                        type: string
                        description: 'Deprecated and without effect: the site''s policy names the resource'
                        pattern: ^[a-z0-9]([-a-z0-9.]{0,243}[a-z0-9])?/[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                        maxLength: 309
                      count:
                        type: integer
                        description: Number of GPUs; only a model.script gets more than one
                        default: 1
                        minimum: 0
                        maximum: 16
                      upTo:
                        type: integer
                        description: Use more than count, up to this many, at sites whose policy allocates more
                        minimum: 1
                        maximum: 16
                  cpu:
                    type: string
                    description: CPU cores
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                  memory:
                    type: string
                    description: Memory
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
              podTemplate:
                type: object
                description: Preferences for the trainer's pod; the site's policy takes precedence
                default:
                  nodeSelector: {}
                  tolerations: []
                properties:
                  nodeSelector:
                    type: object
                    description: Labels of the node
                    maxProperties: 64
                    x-kubernetes-preserve-unknown-fields: true
                  tolerations:
                    type: array
                    description: Tolerated taints
                    default: []
                    maxItems: 16
                    items:
                      type: object
                      description: A Kubernetes toleration.
                      properties:
                        key:
                          type: string
                          description: Key of the taint; any if left out
                          pattern: ^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                          maxLength: 317
                        operator:
                          type: string
                          description: Whether value must match
                          default: Equal
                          enum:
                          - Exists
                          - Equal
                        value:
                          type: string
                          description: Value of the taint
                          default: ''
                          pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                        effect:
                          type: string
                          description: Effect of the taint; any if left out
                          enum:
                          - NoSchedule
                          - PreferNoSchedule
                          - NoExecute
                  priorityClassName:
                    type: string
                    description: A PriorityClass at the site; ignored unless its policy allows it
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
              backoffLimit:
                type: integer
                description: Restarts of the trainer before it counts as failed
                default: 3
                minimum: 0
                maximum: 100
          status:
            type: object
            description: The site's decision, and the state of its trainer.
            properties:
              approvedDigest:
                type: string
                description: Deprecated, see approval. Digest of what was approved
                pattern: ^[0-9a-f]{64}$
              observedGeneration:
                type: integer
                description: Generation that this status describes
                default: 0
                minimum: 0
              attempt:
                type: integer
                description: Attempt that this status describes
                default: 0
                minimum: 0
              state:
                type: string
                description: For example Waiting, Training or Refused
                default: Pending
                pattern: ^[A-Za-z]{1,64}$
              message:
                type: string
                description: Explanation
                default: ''
                maxLength: 2048
              approvalDigest:
                type: string
                description: Digest of all that `fedward approve` has to approve
                pattern: ^[0-9a-f]{64}$
              approval:
                type: object
                description: Who approved it; stays at the hospital
                required:
                - user
                - time
                properties:
                  user:
                    type: string
                    description: User name at the hospital's API server
                    minLength: 1
                    maxLength: 256
                  time:
                    type: string
                    description: When the site's operator recorded it
                    pattern: ^[-0-9]{10}T[:0-9]{8}Z$
              approvedStudy:
                type: object
                description: Set while this job's approval covers its whole study; stays at the hospital
                required: &id001
                - job
                - digest
                - user
                - time
                - until
                properties:
                  job:
                    type: string
                    description: Namespace and name of the job that the person reviewed
                    maxLength: 127
                  digest:
                    type: string
                    description: Digest of what the study's jobs have in common
                    pattern: ^[0-9a-f]{64}$
                  user:
                    type: string
                    description: Who approved the study
                    maxLength: 256
                  time:
                    type: string
                    description: When the site's operator recorded it
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                  until:
                    type: string
                    description: Last day (UTC) of the approval
                    maxLength: 10
              coveredBy:
                type: object
                description: The approval of a study under which this job runs; stays at the hospital
                required: *id001
                properties:
                  job:
                    type: string
                    description: Namespace and name of the job that the person reviewed
                    maxLength: 127
                  digest:
                    type: string
                    description: Digest of what the study's jobs have in common
                    pattern: ^[0-9a-f]{64}$
                  user:
                    type: string
                    description: Who approved the study
                    maxLength: 256
                  time:
                    type: string
                    description: When the site's operator recorded it
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                  until:
                    type: string
                    description: Last day (UTC) of the approval
                    maxLength: 10
              heldOutChangedSince:
                type: string
                description: Studies approved up to this time have other held-out patients; stays at the hospital
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              acceptedNetworkPolicies:
                type: array
                description: Those under which a researcher's code is approved; stays at the hospital
                maxItems: 256
                items:
                  type: string
                  maxLength: 512
              offeredUntil:
                type: string
                description: End of the dataset's last day, which still applies if the dataset leaves the policy
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              startingTerms:
                type: object
                description: Set for a job that started before 0.13; stays at the hospital
                required:
                - approval
                - minCases
                - noisyScores
                properties:
                  approval:
                    type: string
                    description: Whether the job needs a person's approval
                    enum:
                    - automatic
                    - manual
                  minCases:
                    type: integer
                    description: Replaces the policy's privacy.minCases
                    minimum: 0
                  noisyScores:
                    type: boolean
                    description: Whether a patientBudget keeps its exact scores at the hospital
              startedAt:
                type: string
                description: When this attempt's trainer was created
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              progress:
                type: string
                description: 'Current and total rounds, up to 30 s late: 7/30'
                maxLength: 32
              expectedEnd:
                type: string
                description: When the hub expects the job to end, while it advances
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              stalledSince:
                type: string
                description: Since when the job has a slot and no running trainer
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              queuePosition:
                type: integer
                description: Its place among the jobs that wait for a slot
                minimum: 1
              restarts:
                type: integer
                description: Fresh pods for a program that kept failing
                minimum: 1
              replacements:
                type: array
                description: Creation times of the trainers that were replaced after restarts of a node
                maxItems: 64
                items:
                  type: string
                  pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              retry:
                type: string
                description: Last handled value of the annotation fedward.io/retry
                maxLength: 256
              requeued:
                type: object
                description: Set from a failed start until the trainer runs
                required:
                - reason
                - time
                - behind
                properties:
                  reason:
                    type: string
                    description: State of the trainer at that time
                    pattern: ^[A-Za-z]{1,64}$
                  time:
                    type: string
                    description: When it moved
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                  behind:
                    type: string
                    description: Release time of the last job that runs before it
                    maxLength: 64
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
              disk:
                type: object
                description: Need and room, if the need is known; stays at the hospital
                required:
                - required
                properties:
                  required:
                    type: string
                    description: The estimated size of a volume that holds all preprocessed scans
                    maxLength: 2048
                  available:
                    type: string
                    description: The size that the policy provides; left out if it sets none
                    maxLength: 2048
                  shortage:
                    type: string
                    description: Cause and remedy, if the training scans may not fit
                    maxLength: 2048
        required:
        - spec
        x-kubernetes-validations:
        - rule: (has(self.spec.job) == has(oldSelf.spec.job) && (!has(self.spec.job) || self.spec.job == oldSelf.spec.job))
            && (has(self.spec.site) == has(oldSelf.spec.site) && (!has(self.spec.site) || self.spec.site == oldSelf.spec.site))
            && (has(self.spec.federation) == has(oldSelf.spec.federation) && (!has(self.spec.federation) || self.spec.federation
            == oldSelf.spec.federation)) && (has(self.spec.plan) == has(oldSelf.spec.plan) && (!has(self.spec.plan) || self.spec.plan
            == oldSelf.spec.plan)) && (has(self.spec.planDigest) == has(oldSelf.spec.planDigest) && (!has(self.spec.planDigest)
            || self.spec.planDigest == oldSelf.spec.planDigest)) && (has(self.spec.dataset) == has(oldSelf.spec.dataset) &&
            (!has(self.spec.dataset) || self.spec.dataset == oldSelf.spec.dataset)) && (has(self.spec.image) == has(oldSelf.spec.image)
            && (!has(self.spec.image) || self.spec.image == oldSelf.spec.image)) && (has(self.spec.resources) == has(oldSelf.spec.resources)
            && (!has(self.spec.resources) || (has(self.spec.resources.gpu) == has(oldSelf.spec.resources.gpu) && (!has(self.spec.resources.gpu)
            || true && (has(self.spec.resources.gpu.count) == has(oldSelf.spec.resources.gpu.count) && (!has(self.spec.resources.gpu.count)
            || self.spec.resources.gpu.count == oldSelf.spec.resources.gpu.count)) && (has(self.spec.resources.gpu.upTo) ==
            has(oldSelf.spec.resources.gpu.upTo) && (!has(self.spec.resources.gpu.upTo) || self.spec.resources.gpu.upTo ==
            oldSelf.spec.resources.gpu.upTo)))) && (has(self.spec.resources.cpu) == has(oldSelf.spec.resources.cpu) && (!has(self.spec.resources.cpu)
            || self.spec.resources.cpu == oldSelf.spec.resources.cpu)) && (has(self.spec.resources.memory) == has(oldSelf.spec.resources.memory)
            && (!has(self.spec.resources.memory) || self.spec.resources.memory == oldSelf.spec.resources.memory)))) && (has(self.spec.podTemplate)
            == has(oldSelf.spec.podTemplate) && (!has(self.spec.podTemplate) || self.spec.podTemplate == oldSelf.spec.podTemplate))
            && (has(self.spec.backoffLimit) == has(oldSelf.spec.backoffLimit) && (!has(self.spec.backoffLimit) || self.spec.backoffLimit
            == oldSelf.spec.backoffLimit))
          message: spec is immutable except suspend, attempt, aggregator
        - rule: self.spec.attempt >= oldSelf.spec.attempt
          message: attempt must not decrease
