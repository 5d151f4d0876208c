# Made by `make crds` from fedward_operator.api.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sitepolicies.fedward.io
spec:
  group: fedward.io
  scope: Namespaced
  names:
    kind: SitePolicy
    listKind: SitePolicyList
    plural: sitepolicies
    singular: sitepolicy
    shortNames:
    - spol
    categories:
    - fedward
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Datasets
      type: string
      jsonPath: .spec.datasets[*].name
    - name: Approval
      type: string
      jsonPath: .spec.approval
    - name: Running
      type: string
      jsonPath: .status.running
    - name: Waiting
      type: string
      jsonPath: .status.waiting
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: GPUs
      type: string
      jsonPath: .spec.gpus.count
      priority: 1
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
      priority: 1
    - name: Data
      type: string
      jsonPath: .status.conditions[?(@.type=="DatasetsValid")].reason
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: What a hospital allows
        properties:
          spec:
            type: object
            description: Rules for jobs. `site/admission.py` has the code that applies each.
            required:
            - datasets
            properties:
              datasets:
                type: array
                description: Datasets that jobs can request
                minItems: 1
                maxItems: 64
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - name
                items:
                  type: object
                  description: A dataset that jobs can request by name.
                  required:
                  - name
                  - volume
                  properties:
                    name:
                      type: string
                      description: Name that jobs use
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    volume:
                      type: object
                      description: Where the data is
                      properties:
                        hostPath:
                          type: object
                          description: A folder
                          required:
                          - path
                          properties:
                            path:
                              type: string
                              description: Absolute path; in a local run relative to the job's file
                              minLength: 1
                              maxLength: 4096
                        persistentVolumeClaim:
                          type: object
                          description: A volume claim
                          required:
                          - claimName
                          properties:
                            claimName:
                              type: string
                              description: Name of the claim
                              pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                      x-kubernetes-validations:
                      - rule: '[has(self.hostPath), has(self.persistentVolumeClaim)].exists_one(each, each)'
                        message: needs exactly one of "hostPath" and "persistentVolumeClaim"
                    format:
                      type: string
                      description: Layout. A job that names another layout is rejected, but one with data.format auto, files
                        or unlabelled is not, and unlabelled also reads scans outside the layout. With files, only training
                        programs that read their own data can use the dataset. With unlabelled, the inspection counts every
                        scan
                      enum:
                      - brats2018
                      - brats2021
                      - brats2023
                      - decathlon
                      - nnunet
                      - files
                      - unlabelled
                    share:
                      type: string
                      description: 'What the hub can see before a job requests the dataset: nothing, its name, also its number
                        of cases, or also warnings and the statistics from which model.auto plans. These counts are exact,
                        also under a patientBudget. status.datasets[].shared shows them. Jobs can request the dataset by name
                        in any case'
                      default: name
                      enum:
                      - none
                      - name
                      - counts
                      - statistics
                    supplementalGroups:
                      type: array
                      description: IDs of groups that may read the volume, such as the group of an NFS share
                      default: []
                      maxItems: 16
                      items:
                        type: integer
                        minimum: 1
                        maximum: 2147483648
                        exclusiveMaximum: true
                    namespaces:
                      type: array
                      description: Namespaces of the hub whose jobs may use it; all if left out, none if empty
                      maxItems: 64
                      items:
                        type: string
                        pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    until:
                      type: string
                      description: Last day (UTC) on which jobs may use it, such as 2027-12-31
                      pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}$
                    approval:
                      type: string
                      description: Replaces the policy's approval
                      enum:
                      - automatic
                      - manual
                    privacy:
                      type: object
                      description: The dataset inherits each of the policy's rules that is not written here. Where a value
                        equals its default, the stricter of the two holds
                      properties:
                        requiredFilters:
                          type: array
                          description: Run besides the policy's filters. One with the same name changes the policy's, except
                            for exclude. An empty list turns all off
                          maxItems: 16
                          items:
                            type: object
                            properties:
                              name:
                                type: string
                                enum:
                                - exclude
                                - gaussianNoise
                                - normClip
                                - percentile
                                - svt
                                description: Which of them
                              tensors:
                                type: array
                                minItems: 1
                                maxItems: 64
                                items:
                                  type: string
                                  maxLength: 256
                                description: Shell patterns of tensors' names
                              maxNorm:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: L2 norm that the update is scaled down to before noise is added
                              multiplier:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: Standard deviation of the noise over maxNorm
                              delta:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                maximum: 1
                                exclusiveMaximum: true
                                description: "The \u03B4 for which \u03B5 is stated"
                              keep:
                                type: number
                                maximum: 1
                                minimum: 0
                                exclusiveMinimum: true
                                description: Share of the parameters that leaves, the largest first
                              clip:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: Bound on the magnitude of what leaves
                              epsilon1:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: Privacy budget of the threshold, per released parameter
                              epsilon2:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: Privacy budget of the comparisons, per released parameter
                              epsilon3:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                                description: Privacy budget of the released values, per released parameter
                              threshold:
                                type: number
                                minimum: 0
                                description: Magnitude above which a parameter is released
                            required:
                            - name
                            x-kubernetes-validations:
                            - rule: '!has(self.clip) || self.name in [''percentile'', ''svt'']'
                              message: clip goes with name percentile or svt only
                            - rule: '!has(self.delta) || self.name in [''gaussianNoise'']'
                              message: delta goes with name gaussianNoise only
                            - rule: '!has(self.epsilon1) || self.name in [''svt'']'
                              message: epsilon1 goes with name svt only
                            - rule: '!has(self.epsilon2) || self.name in [''svt'']'
                              message: epsilon2 goes with name svt only
                            - rule: '!has(self.epsilon3) || self.name in [''svt'']'
                              message: epsilon3 goes with name svt only
                            - rule: '!has(self.keep) || self.name in [''percentile'', ''svt'']'
                              message: keep goes with name percentile or svt only
                            - rule: '!has(self.maxNorm) || self.name in [''gaussianNoise'', ''normClip'']'
                              message: maxNorm goes with name gaussianNoise or normClip only
                            - rule: has(self.maxNorm) || !(self.name in ['gaussianNoise', 'normClip'])
                              message: name gaussianNoise and normClip needs maxNorm
                            - rule: '!has(self.multiplier) || self.name in [''gaussianNoise'']'
                              message: multiplier goes with name gaussianNoise only
                            - rule: has(self.multiplier) || !(self.name in ['gaussianNoise'])
                              message: name gaussianNoise needs multiplier
                            - rule: '!has(self.tensors) || self.name in [''exclude'']'
                              message: tensors goes with name exclude only
                            - rule: has(self.tensors) || !(self.name in ['exclude'])
                              message: name exclude needs tensors
                            - rule: '!has(self.threshold) || self.name in [''svt'']'
                              message: threshold goes with name svt only
                        budget:
                          type: object
                          description: As in spec.privacy
                          required: &id003
                          - epsilon
                          properties:
                            epsilon:
                              type: number
                              description: "Total \u03B5"
                              minimum: 0
                              exclusiveMinimum: true
                            delta:
                              type: number
                              description: "Total \u03B4"
                              default: 1.0e-05
                              minimum: 0
                              exclusiveMinimum: true
                              maximum: 1
                              exclusiveMaximum: true
                        patientBudget:
                          type: object
                          description: As in spec.privacy
                          required: &id004
                          - epsilon
                          properties:
                            epsilon:
                              type: number
                              description: "Total \u03B5 of all jobs"
                              minimum: 0
                              exclusiveMinimum: true
                            delta:
                              type: number
                              description: "Total \u03B4 of all jobs"
                              default: 0.0001
                              minimum: 0
                              exclusiveMinimum: true
                              maximum: 1
                              exclusiveMaximum: true
                        exactResults:
                          type: boolean
                          description: As in spec.privacy
                        requireSecureAggregation:
                          type: boolean
                          description: As in spec.privacy
                        sharedNoise:
                          type: object
                          description: As in spec.privacy
                          properties:
                            colludingSites:
                              type: integer
                              description: "Sites that may collude with the hub, or add no noise, while \u03B5 holds"
                              default: 1
                              minimum: 1
                              maximum: 127
                        minCases:
                          type: integer
                          description: As in spec.privacy
                          minimum: 0
                        evaluation:
                          type: object
                          description: As in spec.privacy, but it allows only the subgroups that it lists itself
                          properties:
                            maxMetrics:
                              type: integer
                              description: Metrics that leave with one evaluation; the gateway keeps the most important ones.
                                A job is rejected if its evaluation.maxMetrics is above both this limit and 64
                              minimum: 0
                            maxClasses:
                              type: integer
                              description: A model with more classes or regions releases no histograms; 0 withholds all
                              minimum: 0
                            intervals:
                              type: boolean
                              description: Release the sums over patients that confidence intervals need
                              default: true
                            trainAlone:
                              type: boolean
                              description: Admit jobs with evaluation.trainAlone
                              default: true
                            maxEpsilon:
                              type: number
                              description: "Scores leave only with noise: admit only jobs whose evaluation.noise has at most\
                                \ this \u03B5"
                              minimum: 0
                              exclusiveMinimum: true
                            subgroups:
                              type: array
                              description: Columns of the dataset's tables, such as sex, by which a job's evaluation.subgroups
                                may divide the test scores and the numbers of patients; none if left out
                              maxItems: 16
                              items:
                                type: string
                                minLength: 1
                                maxLength: 64
                        allowProfiles:
                          type: boolean
                          description: As in spec.privacy
                    samePatientsAs:
                      type: string
                      description: Another dataset with some of the same patients. Their privacy losses, also earlier ones,
                        add up, and the smallest of their budgets applies to each
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                      maxLength: 63
                x-kubernetes-validations:
                - rule: size(self.filter(each, each.share == 'statistics')) <= 16
                  message: 'at most 16 datasets can have share: statistics'
                - rule: self.all(each, !has(each.samePatientsAs) || self.exists(other, other.name == each.samePatientsAs))
                  message: samePatientsAs must name a dataset of this policy
              approval:
                type: string
                description: Whether a person has to approve each job (fedward approve)
                default: manual
                enum:
                - automatic
                - manual
              allowedImages:
                type: array
                description: Trainer images allowed besides the installed one; * matches anything except a slash. A job must
                  name its image with a digest
                default: []
                maxItems: 64
                items:
                  type: string
                  pattern: ^[-A-Za-z0-9._:/@*]{1,512}$
              nodeSelector:
                type: object
                description: Labels of the nodes for trainers and inspections. A change restarts running trainers
                maxProperties: 64
                x-kubernetes-preserve-unknown-fields: true
              tolerations:
                type: array
                description: Taints that trainers and inspections tolerate. A change restarts running trainers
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
                      enum: &id001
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
                      enum: &id002
                      - NoSchedule
                      - PreferNoSchedule
                      - NoExecute
              allowedTolerations:
                type: array
                description: Tolerations that a job may request besides the policy's own; none if left out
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
                      enum: *id001
                    value:
                      type: string
                      description: Value of the taint
                      default: ''
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                    effect:
                      type: string
                      description: Effect of the taint; any if left out
                      enum: *id002
              gpus:
                type: object
                description: GPUs for each trainer; none if left out
                properties:
                  resource:
                    type: string
                    description: Extended resource, such as nvidia.com/gpu.shared, amd.com/gpu or gpu.intel.com/xe
                    default: nvidia.com/gpu
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,243}[a-z0-9])?/[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$
                    maxLength: 309
                  migProfile:
                    type: string
                    description: Allocate slices of this NVIDIA MIG profile, such as 1g.10gb, instead of whole GPUs
                    pattern: ^[1-9]g\.[0-9]{1,3}gb([-+.](me|gfx|me\.all))?$
                  count:
                    type: integer
                    description: Maximum for one trainer
                    default: 1
                    minimum: 1
                    maximum: 16
                  nodeSelector:
                    type: object
                    description: Added to the policy's nodeSelector, also for pods without a GPU
                    maxProperties: 64
                    x-kubernetes-preserve-unknown-fields: true
                  tolerations:
                    type: array
                    description: Added to the policy's tolerations, also for pods without a GPU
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
                          enum: *id001
                        value:
                          type: string
                          description: Value of the taint
                          default: ''
                          pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                        effect:
                          type: string
                          description: Effect of the taint; any if left out
                          enum: *id002
                  runtimeClassName:
                    type: string
                    description: RuntimeClass of pods with a GPU
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                x-kubernetes-validations:
                - rule: '!has(self.migProfile) || self.resource in [''nvidia.com/gpu'', ''nvidia.com/gpu.shared'']'
                  message: migProfile goes with the resource nvidia.com/gpu or nvidia.com/gpu.shared only
              cpuFallback:
                type: boolean
                description: Run jobs that request a GPU on CPUs if gpus is left out, instead of rejecting them; and skip
                  the check that allocated GPUs work
                default: false
              limits:
                type: object
                description: Maximum resources of one trainer; reserved in full unless its job requests less
                default: {}
                properties:
                  cpu:
                    type: string
                    description: CPU cores
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                  memory:
                    type: string
                    description: Memory
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                  ephemeralStorage:
                    type: string
                    description: Local disk, for temporary files
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
              priorityClassName:
                type: string
                description: PriorityClass of trainers and inspections; replaces the one that a job requests
                pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
              allowedPriorityClasses:
                type: array
                description: PriorityClasses that a job gets on request; none if left out, and never a system class
                maxItems: 16
                items:
                  type: string
                  pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
              queue:
                type: string
                description: Kueue LocalQueue that admits trainers and inspections. A change restarts running trainers
                pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$
                minLength: 1
              trainerLabels:
                type: object
                description: Labels of trainers' Jobs and pods. A change restarts running trainers
                maxProperties: 64
                x-kubernetes-preserve-unknown-fields: true
              trainerAnnotations:
                type: object
                description: Annotations of trainers' Jobs and pods. A change restarts running trainers
                maxProperties: 64
                x-kubernetes-preserve-unknown-fields: true
              concurrency:
                type: integer
                description: Maximum number of running trainers
                default: 1
                minimum: 1
                maximum: 256
              bandwidth:
                type: object
                description: Limits for the transfers of all jobs together. A change restarts running trainers
                properties:
                  uploadMbps:
                    type: integer
                    description: Megabits per second to the hub
                    minimum: 1
                    maximum: 100000
                  downloadMbps:
                    type: integer
                    description: Megabits per second from the hub
                    minimum: 1
                    maximum: 100000
              schedule:
                type: object
                description: When trainers may run; always if left out
                required:
                - windows
                properties:
                  timeZone:
                    type: string
                    description: Time zone of the windows, such as Europe/London
                    default: UTC
                    pattern: ^[A-Za-z0-9_+/-]{1,64}$
                  windows:
                    type: array
                    description: Times of the week
                    minItems: 1
                    maxItems: 32
                    items:
                      type: object
                      description: A time of the week; one that ends before it starts ends on the next day.
                      properties:
                        days:
                          type: array
                          description: Days on which it starts; every day if empty
                          default: []
                          maxItems: 7
                          items:
                            type: string
                            enum:
                            - Mon
                            - Tue
                            - Wed
                            - Thu
                            - Fri
                            - Sat
                            - Sun
                        start:
                          type: string
                          description: Start time, such as 19:00
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        end:
                          type: string
                          description: End time
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        begins:
                          type: string
                          description: 'Deprecated: use start'
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                        ends:
                          type: string
                          description: 'Deprecated: use end'
                          pattern: ^([01][0-9]|2[0-3]):[0-5][0-9]$
                      x-kubernetes-validations:
                      - rule: has(self.start) || has(self.begins)
                        message: start is required
                      - rule: has(self.end) || has(self.ends)
                        message: end is required
              stateVolume:
                type: object
                description: Keeps a trainer's state when its pod ends. If left out, trainers get the default claim only under
                  a schedule or with model.local; others restart their round
                properties:
                  enabled:
                    type: boolean
                    description: If false, no trainer or inspection gets a claim, and jobs with model.local are rejected
                  size:
                    type: string
                    description: Size of the claim; preprocessed cases take half of it at most
                    default: 5Gi
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                  storageClassName:
                    type: string
                    description: StorageClass
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
              keepModels:
                type: integer
                description: Number of completed jobs of each namespace at the hub whose models the site keeps (fedward models);
                  all if left out. With 0 it receives no more. A change restarts running trainers
                minimum: 0
                maximum: 1000
              keepCaseScores:
                type: boolean
                description: Keep the scores of single cases with each model, and pictures of those with the most doubtful
                  labels. They name cases, are stored on the gateway's volume, and are not sent to the hub. A change restarts
                  running trainers
              retentionDays:
                type: integer
                description: Days after a job last ran here, after which its trainer's volume, its scores of single cases
                  and its cohort's fingerprints are erased; also of earlier jobs. No limit if left out
                minimum: 1
                maximum: 36500
              privacy:
                type: object
                description: Protection of every update
                default:
                  requiredFilters: []
                  requireSecureAggregation: false
                  minCases: 5
                properties:
                  requiredFilters:
                    type: array
                    description: Filters that run after the job's own, in this order
                    default: []
                    maxItems: 16
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                          enum:
                          - exclude
                          - gaussianNoise
                          - normClip
                          - percentile
                          - svt
                          description: Which of them
                        tensors:
                          type: array
                          minItems: 1
                          maxItems: 64
                          items:
                            type: string
                            maxLength: 256
                          description: Shell patterns of tensors' names
                        maxNorm:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: L2 norm that the update is scaled down to before noise is added
                        multiplier:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Standard deviation of the noise over maxNorm
                        delta:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          maximum: 1
                          exclusiveMaximum: true
                          description: "The \u03B4 for which \u03B5 is stated"
                        keep:
                          type: number
                          maximum: 1
                          minimum: 0
                          exclusiveMinimum: true
                          description: Share of the parameters that leaves, the largest first
                        clip:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Bound on the magnitude of what leaves
                        epsilon1:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the threshold, per released parameter
                        epsilon2:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the comparisons, per released parameter
                        epsilon3:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the released values, per released parameter
                        threshold:
                          type: number
                          minimum: 0
                          description: Magnitude above which a parameter is released
                      required:
                      - name
                      x-kubernetes-validations:
                      - rule: '!has(self.clip) || self.name in [''percentile'', ''svt'']'
                        message: clip goes with name percentile or svt only
                      - rule: '!has(self.delta) || self.name in [''gaussianNoise'']'
                        message: delta goes with name gaussianNoise only
                      - rule: '!has(self.epsilon1) || self.name in [''svt'']'
                        message: epsilon1 goes with name svt only
                      - rule: '!has(self.epsilon2) || self.name in [''svt'']'
                        message: epsilon2 goes with name svt only
                      - rule: '!has(self.epsilon3) || self.name in [''svt'']'
                        message: epsilon3 goes with name svt only
                      - rule: '!has(self.keep) || self.name in [''percentile'', ''svt'']'
                        message: keep goes with name percentile or svt only
                      - rule: '!has(self.maxNorm) || self.name in [''gaussianNoise'', ''normClip'']'
                        message: maxNorm goes with name gaussianNoise or normClip only
                      - rule: has(self.maxNorm) || !(self.name in ['gaussianNoise', 'normClip'])
                        message: name gaussianNoise and normClip needs maxNorm
                      - rule: '!has(self.multiplier) || self.name in [''gaussianNoise'']'
                        message: multiplier goes with name gaussianNoise only
                      - rule: has(self.multiplier) || !(self.name in ['gaussianNoise'])
                        message: name gaussianNoise needs multiplier
                      - rule: '!has(self.tensors) || self.name in [''exclude'']'
                        message: tensors goes with name exclude only
                      - rule: has(self.tensors) || !(self.name in ['exclude'])
                        message: name exclude needs tensors
                      - rule: '!has(self.threshold) || self.name in [''svt'']'
                        message: threshold goes with name svt only
                  budget:
                    type: object
                    description: For each dataset; no update leaves once it is spent
                    required: *id003
                    properties:
                      epsilon:
                        type: number
                        description: "Total \u03B5"
                        minimum: 0
                        exclusiveMinimum: true
                      delta:
                        type: number
                        description: "Total \u03B4"
                        default: 1.0e-05
                        minimum: 0
                        exclusiveMinimum: true
                        maximum: 1
                        exclusiveMaximum: true
                  patientBudget:
                    type: object
                    description: For each dataset. Training needs training.differentialPrivacy, and scores leave only with
                      evaluation.noise. A dataset takes part only with this or with exactResults
                    required: *id004
                    properties:
                      epsilon:
                        type: number
                        description: "Total \u03B5 of all jobs"
                        minimum: 0
                        exclusiveMinimum: true
                      delta:
                        type: number
                        description: "Total \u03B4 of all jobs"
                        default: 0.0001
                        minimum: 0
                        exclusiveMinimum: true
                        maximum: 1
                        exclusiveMaximum: true
                  exactResults:
                    type: boolean
                    description: If true, updates and scores may leave without noise, so their recipients can work out facts
                      about single patients. It has no effect on a dataset with a patientBudget
                  requireSecureAggregation:
                    type: boolean
                    description: Admit jobs that train only with aggregation.secure, whose updates the hub cannot read
                    default: false
                  sharedNoise:
                    type: object
                    description: "Admit jobs in which each site adds only a part of the noise, if their \u03B5 holds with\
                      \ at least so many colluding sites"
                    properties:
                      colludingSites:
                        type: integer
                        description: "Sites that may collude with the hub, or add no noise, while \u03B5 holds"
                        default: 1
                        minimum: 1
                        maximum: 127
                  minCases:
                    type: integer
                    description: 'A threshold on each released metric or count: none of fewer patients leaves, except inside
                      the secure sum of three or more sites'' tests. Comparing releases can still show one patient''s score,
                      unless they have noise. A dataset with fewer training patients takes no part. Cases are counted where
                      a training program does not name its patients'
                    default: 5
                    minimum: 0
                  evaluation:
                    type: object
                    description: Limits on what an evaluation releases
                    properties:
                      maxMetrics:
                        type: integer
                        description: Metrics that leave with one evaluation; the gateway keeps the most important ones. A
                          job is rejected if its evaluation.maxMetrics is above both this limit and 64
                        minimum: 0
                      maxClasses:
                        type: integer
                        description: A model with more classes or regions releases no histograms; 0 withholds all
                        minimum: 0
                      intervals:
                        type: boolean
                        description: Release the sums over patients that confidence intervals need
                        default: true
                      trainAlone:
                        type: boolean
                        description: Admit jobs with evaluation.trainAlone
                        default: true
                      maxEpsilon:
                        type: number
                        description: "Scores leave only with noise: admit only jobs whose evaluation.noise has at most this\
                          \ \u03B5"
                        minimum: 0
                        exclusiveMinimum: true
                      subgroups:
                        type: array
                        description: Columns of the dataset's tables, such as sex, by which a job's evaluation.subgroups may
                          divide the test scores and the numbers of patients; none if left out
                        maxItems: 16
                        items:
                          type: string
                          minLength: 1
                          maxLength: 64
                  allowProfiles:
                    type: boolean
                    description: If false, jobs with training.predictionChecks are rejected, whose updates and models carry
                      profiles of the scans; true if left out
                  floor:
                    type: array
                    description: 'Deprecated: use requiredFilters'
                    maxItems: 16
                    items:
                      type: object
                      properties:
                        name:
                          type: string
                          enum:
                          - exclude
                          - gaussianNoise
                          - normClip
                          - percentile
                          - svt
                          description: Which of them
                        tensors:
                          type: array
                          minItems: 1
                          maxItems: 64
                          items:
                            type: string
                            maxLength: 256
                          description: Shell patterns of tensors' names
                        maxNorm:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: L2 norm that the update is scaled down to before noise is added
                        multiplier:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Standard deviation of the noise over maxNorm
                        delta:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          maximum: 1
                          exclusiveMaximum: true
                          description: "The \u03B4 for which \u03B5 is stated"
                        keep:
                          type: number
                          maximum: 1
                          minimum: 0
                          exclusiveMinimum: true
                          description: Share of the parameters that leaves, the largest first
                        clip:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Bound on the magnitude of what leaves
                        epsilon1:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the threshold, per released parameter
                        epsilon2:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the comparisons, per released parameter
                        epsilon3:
                          type: number
                          minimum: 0
                          exclusiveMinimum: true
                          description: Privacy budget of the released values, per released parameter
                        threshold:
                          type: number
                          minimum: 0
                          description: Magnitude above which a parameter is released
                      required:
                      - name
                      x-kubernetes-validations:
                      - rule: '!has(self.clip) || self.name in [''percentile'', ''svt'']'
                        message: clip goes with name percentile or svt only
                      - rule: '!has(self.delta) || self.name in [''gaussianNoise'']'
                        message: delta goes with name gaussianNoise only
                      - rule: '!has(self.epsilon1) || self.name in [''svt'']'
                        message: epsilon1 goes with name svt only
                      - rule: '!has(self.epsilon2) || self.name in [''svt'']'
                        message: epsilon2 goes with name svt only
                      - rule: '!has(self.epsilon3) || self.name in [''svt'']'
                        message: epsilon3 goes with name svt only
                      - rule: '!has(self.keep) || self.name in [''percentile'', ''svt'']'
                        message: keep goes with name percentile or svt only
                      - rule: '!has(self.maxNorm) || self.name in [''gaussianNoise'', ''normClip'']'
                        message: maxNorm goes with name gaussianNoise or normClip only
                      - rule: has(self.maxNorm) || !(self.name in ['gaussianNoise', 'normClip'])
                        message: name gaussianNoise and normClip needs maxNorm
                      - rule: '!has(self.multiplier) || self.name in [''gaussianNoise'']'
                        message: multiplier goes with name gaussianNoise only
                      - rule: has(self.multiplier) || !(self.name in ['gaussianNoise'])
                        message: name gaussianNoise needs multiplier
                      - rule: '!has(self.tensors) || self.name in [''exclude'']'
                        message: tensors goes with name exclude only
                      - rule: has(self.tensors) || !(self.name in ['exclude'])
                        message: name exclude needs tensors
                      - rule: '!has(self.threshold) || self.name in [''svt'']'
                        message: threshold goes with name svt only
              export:
                type: object
                description: Other numbers that may leave the hospital. A change restarts running trainers
                default:
                  metrics: []
                properties:
                  metrics:
                    type: array
                    description: 'casesPerSecond: training throughput; gpuUtilisation: share of time that the GPU is busy,
                      not sent with DP-SGD. Each is sent every two seconds with three decimals. The trainer measures them,
                      so malicious training code could encode a few bits in them'
                    default: []
                    maxItems: 2
                    x-kubernetes-list-type: set
                    items:
                      type: string
                      enum:
                      - casesPerSecond
                      - gpuUtilisation
                  crashPlace:
                    type: boolean
                    description: 'If true, the hub learns where a researcher''s code crashed: the exception''s type from a
                      fixed list, a file of the job and a line number, at most three times a job. Never with a privacy budget
                      or with noise. The line can tell a fact of one case'
              images:
                type: array
                description: 'Deprecated: use allowedImages'
                maxItems: 64
                items:
                  type: string
                  pattern: ^[-A-Za-z0-9._:/@*]{1,512}$
              withoutGpu:
                type: string
                enum:
                - refuse
                - train
                description: 'Deprecated: use cpuFallback'
              state:
                type: object
                description: 'Deprecated: use stateVolume'
                properties:
                  enabled:
                    type: boolean
                    description: If false, no trainer or inspection gets a claim, and jobs with model.local are rejected
                  size:
                    type: string
                    description: Size of the claim; preprocessed cases take half of it at most
                    default: 5Gi
                    pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                  storageClassName:
                    type: string
                    description: StorageClass
                    pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
          status:
            type: object
            description: Status of the policy, its datasets and its jobs.
            properties:
              observedGeneration:
                type: integer
                description: Generation that this status is about
                default: 0
                minimum: 0
              running:
                type: integer
                description: Running trainers
                default: 0
                minimum: 0
              waiting:
                type: integer
                description: Jobs that wait for a trainer to end, a window or an approval
                default: 0
                minimum: 0
              datasets:
                type: array
                description: Results of the inspections, which run in pods without network access
                default: []
                maxItems: 64
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - name
                items:
                  type: object
                  description: Result of the inspection of a dataset.
                  required:
                  - name
                  - basis
                  properties:
                    name:
                      type: string
                      description: Name of the dataset
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    basis:
                      type: string
                      description: 'Digest of what was inspected: volume, format and request'
                      pattern: ^[0-9a-f]{32}$
                    cases:
                      type: integer
                      description: Number of cases
                      minimum: 0
                      maximum: 10000000
                    patients:
                      type: integer
                      description: Patients of the usable cases
                      minimum: 0
                      maximum: 10000000
                    declaresPatients:
                      type: boolean
                      description: False if cases count as patients for lack of a declaration
                    declaredSplit:
                      type: object
                      description: Patients by the dataset's own split; never shared
                      properties:
                        training:
                          type: integer
                          description: Patients listed for training
                          default: 0
                          minimum: 0
                          maximum: 10000000
                        validation:
                          type: integer
                          description: Patients listed for validation
                          default: 0
                          minimum: 0
                          maximum: 10000000
                        test:
                          type: integer
                          description: Patients listed for the test
                          default: 0
                          minimum: 0
                          maximum: 10000000
                        drawn:
                          type: integer
                          description: Patients whose split each job draws
                          default: 0
                          minimum: 0
                          maximum: 10000000
                    labelled:
                      type: integer
                      description: Cases with a readable label map
                      minimum: 0
                      maximum: 10000000
                    complete:
                      type: integer
                      description: Cases without problems
                      minimum: 0
                      maximum: 10000000
                    problems:
                      type: object
                      description: Number of cases by problem
                      maxProperties: 6
                      additionalProperties:
                        type: integer
                        minimum: 0
                        maximum: 10000000
                    warnings:
                      type: object
                      description: Counts by warning; fedward data check explains them
                      maxProperties: 64
                      x-kubernetes-preserve-unknown-fields: true
                    smallGroups:
                      type: array
                      description: Warnings and problems that too few patients have or lack to be shared
                      maxItems: 64
                      items:
                        type: string
                        pattern: ^[A-Za-z]{1,64}$
                    optOuts:
                      type: object
                      description: How the opt-outs fit the cases; never shared
                      properties:
                        lines:
                          type: integer
                          description: Lines with a name; left out if a list cannot be read
                          minimum: 0
                          maximum: 10000000
                        patients:
                          type: integer
                          description: Patients who are left out, if the cases could be compared
                          minimum: 0
                          maximum: 10000000
                        unknown:
                          type: integer
                          description: Lines that fit nobody
                          default: 0
                          minimum: 0
                          maximum: 10000000
                        unclear:
                          type: integer
                          description: Lines that fit several patients, or fit only nearly
                          default: 0
                          minimum: 0
                          maximum: 10000000
                        message:
                          type: string
                          description: Which lines, or why a list is not read
                          default: ''
                          maxLength: 1000
                    shared:
                      type: object
                      description: Exactly what the hub receives; nothing if left out
                      required:
                      - name
                      properties:
                        name:
                          type: string
                          description: Name of the dataset
                          pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                        cases:
                          type: integer
                          description: Number of cases
                          minimum: 0
                          maximum: 10000000
                        warnings:
                          type: object
                          description: Counts of warnings and problems, if they reach minCases
                          maxProperties: 64
                          x-kubernetes-preserve-unknown-fields: true
                        statistics:
                          type: object
                          description: The summary from which model.auto configures jobs
                          required:
                          - format
                          - cases
                          - patients
                          - spacing
                          - fineSpacing
                          - coarseSpacing
                          - extent
                          - nonzeroFraction
                          - channels
                          - labels
                          - overlapping
                          properties:
                            format:
                              type: string
                              description: Layout of the folder, as in data.format
                              maxLength: 32
                            cases:
                              type: integer
                              description: Usable cases
                              minimum: 0
                              maximum: 10000000
                            patients:
                              type: integer
                              description: Their patients
                              minimum: 0
                              maximum: 10000000
                            spacing:
                              type: array
                              description: Median distance between voxels, in millimetres
                              minItems: 2
                              maxItems: 3
                              items:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                            fineSpacing:
                              type: array
                              description: Its 10th percentile
                              minItems: 2
                              maxItems: 3
                              items:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                            coarseSpacing:
                              type: array
                              description: Its 90th percentile
                              minItems: 2
                              maxItems: 3
                              items:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                            extent:
                              type: array
                              description: Median size of the box around the non-zero voxels, in millimetres
                              minItems: 2
                              maxItems: 3
                              items:
                                type: number
                                minimum: 0
                                exclusiveMinimum: true
                            nonzeroFraction:
                              type: number
                              description: Median share of a scan that this box covers
                              minimum: 0
                              maximum: 1
                            channels:
                              type: array
                              description: In the dataset's order
                              minItems: 1
                              maxItems: 16
                              items:
                                type: object
                                description: The intensities of one channel within the labelled regions, unless it is among
                                  `wholeScanChannels`.
                                required:
                                - name
                                - hounsfield
                                - mean
                                - std
                                - lower
                                - upper
                                properties:
                                  name:
                                    type: string
                                    description: Name of the channel, as in data.modalities
                                    maxLength: 32
                                  hounsfield:
                                    type: boolean
                                    description: Whether the values are Hounsfield units
                                  mean:
                                    type: number
                                    description: Mean
                                  std:
                                    type: number
                                    description: Standard deviation
                                    minimum: 0
                                  lower:
                                    type: number
                                    description: 0.5th percentile
                                  upper:
                                    type: number
                                    description: 99.5th percentile
                            labels:
                              type: array
                              description: Where they overlap, a later one covers an earlier one in a label map
                              maxItems: 512
                              items:
                                type: object
                                description: One label, or one region of several labels, that the dataset declares.
                                required:
                                - name
                                - value
                                properties:
                                  name:
                                    type: string
                                    description: Name in the dataset
                                    maxLength: 64
                                  value:
                                    type: integer
                                    description: Its value in a label map
                                    minimum: 1
                                    maximum: 65535
                                  drawn:
                                    type: boolean
                                    description: False if the site declares that it has not drawn this label
                                    default: true
                                  cases:
                                    type: integer
                                    description: Cases that contain it; left out if too few patients have or lack it
                                    minimum: 0
                                    maximum: 10000000
                                  onePiece:
                                    type: boolean
                                    description: Whether it is one connected piece in every case that contains it
                                  thickness:
                                    type: number
                                    description: Median length of a straight line through it, in millimetres
                                    minimum: 0
                                    exclusiveMinimum: true
                                  keptDice:
                                    type: array
                                    description: Mean Dice that its masks keep at 2, 4, 8 and 16 times the spacing of the
                                      two finest axes
                                    minItems: 4
                                    maxItems: 4
                                    items:
                                      type: number
                                      minimum: 0
                                      maximum: 1
                                  twoSidedAxes:
                                    type: array
                                    description: Axes along which it occurs on each side of the scan's middle, in a quarter
                                      of the patients who have it and in at least minCases
                                    maxItems: 3
                                    items:
                                      type: integer
                                      minimum: 0
                                      maximum: 2
                            overlapping:
                              type: boolean
                              description: Whether a voxel can have several labels
                            sidedAxes:
                              type: array
                              description: Axes along which two labels of similar size keep their order, as kidneys do
                              default: []
                              maxItems: 3
                              items:
                                type: integer
                                minimum: 0
                                maximum: 2
                            targets:
                              type: array
                              description: What can be classified
                              maxItems: 32
                              items:
                                type: object
                                description: One column of a table of labels, or the folders of classes.
                                required:
                                - name
                                - classes
                                properties:
                                  name:
                                    type: string
                                    description: Name in the dataset
                                    maxLength: 64
                                  classes:
                                    type: array
                                    description: Those that enough patients have
                                    maxItems: 64
                                    items:
                                      type: object
                                      description: One class of a target.
                                      required:
                                      - name
                                      properties:
                                        name:
                                          type: string
                                          description: Name in the dataset
                                          maxLength: 64
                                        cases:
                                          type: integer
                                          description: Cases that have it; left out if that would reveal a small group
                                          minimum: 0
                                          maximum: 10000000
                            incompleteChannels:
                              type: array
                              description: Channels that the dataset declares, and that some or all of its cases lack
                              maxItems: 16
                              items:
                                type: string
                                maxLength: 32
                            layers:
                              type: array
                              description: Values of the labels in their declared order, if they are stored apart and so could
                                overlap
                              maxItems: 512
                              items:
                                type: integer
                                minimum: 1
                                maximum: 65535
                            imageSizes:
                              type: string
                              description: Whether 2D images without a spacing differ in size, and whether their labels grow
                                with them
                              enum:
                              - OneSize
                              - Mixed
                              - OneView
                              - OneMagnification
                            wholeScanChannels:
                              type: array
                              description: Channels whose intensities are those of whole scans, because too few patients have
                                a label
                              maxItems: 16
                              items:
                                type: string
                                maxLength: 32
                            fullyNamedTargets:
                              type: array
                              description: Targets whose counts leave out cases, but only such without a class
                              maxItems: 32
                              items:
                                type: string
                                maxLength: 64
                            hasUnnamedLabels:
                              type: boolean
                              description: True if a label is left out, because the files of fewer than minCases patients
                                name it
                    lastStatistics:
                      type: object
                      description: What decides when statistics are renewed
                      required:
                      - basis
                      - packed
                      - patients
                      - optedOut
                      - held
                      properties:
                        basis:
                          type: string
                          description: Digest of the volume, format and minCases
                          maxLength: 32
                        packed:
                          type: string
                          description: The statistics, compressed
                          maxLength: 16384
                        patients:
                          type: integer
                          description: Usable patients
                          minimum: 0
                          maximum: 10000000
                        optedOut:
                          type: integer
                          description: Patients whom the opt-outs left out
                          minimum: 0
                          maximum: 10000000
                        held:
                          type: boolean
                          description: Whether newer ones stay here, because too few patients have come or left since
                        warnings:
                          type: object
                          description: The counts of warnings that were shared with them
                          maxProperties: 64
                          x-kubernetes-preserve-unknown-fields: true
                        minCases:
                          type: integer
                          description: The minCases under which they were computed
                          minimum: 0
                        volume:
                          type: string
                          description: Digest of the volume, which outlasts a renaming
                          maxLength: 32
                        renewWith:
                          type: string
                          description: The value of fedward.io/renew-statistics that sends the newer ones
                          maxLength: 32
                        renewedWith:
                          type: string
                          description: The value that has sent these, if any
                          maxLength: 32
                        earlier:
                          type: object
                          description: Patients of the statistics before these, by digest
                          maxProperties: 32
                          additionalProperties:
                            type: integer
                            minimum: 0
                            maximum: 10000000
                    inspectedAt:
                      type: string
                      description: Time of the last inspection
                      pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                    reason:
                      type: string
                      description: Why there is no current result
                      pattern: ^[A-Za-z]{1,64}$
                    message:
                      type: string
                      description: The reason in a sentence
                      maxLength: 2048
                    size:
                      type: object
                      description: Size of a dataset that shares no statistics; never shared
                      required:
                      - cases
                      - patients
                      - spacing
                      - fineSpacing
                      - extent
                      - nonzeroFraction
                      properties:
                        cases:
                          type: integer
                          description: Usable cases
                          minimum: 0
                          maximum: 10000000
                        patients:
                          type: integer
                          description: Their patients
                          minimum: 0
                          maximum: 10000000
                        spacing:
                          type: array
                          description: Median distance between voxels, in millimetres
                          minItems: 2
                          maxItems: 3
                          items:
                            type: number
                            minimum: 0
                            exclusiveMinimum: true
                        fineSpacing:
                          type: array
                          description: Its 10th percentile
                          minItems: 2
                          maxItems: 3
                          items:
                            type: number
                            minimum: 0
                            exclusiveMinimum: true
                        extent:
                          type: array
                          description: Median size of the box around the non-zero voxels, in millimetres
                          minItems: 2
                          maxItems: 3
                          items:
                            type: number
                            minimum: 0
                            exclusiveMinimum: true
                        nonzeroFraction:
                          type: number
                          description: Median share of a scan that this box covers
                          minimum: 0
                          maximum: 1
                    content:
                      type: object
                      description: Since when the cases are unchanged; never shared
                      required:
                      - digest
                      - since
                      properties:
                        digest:
                          type: string
                          description: Digest of all cases, scans and labels
                          pattern: ^[0-9a-f]{64}$
                        since:
                          type: string
                          description: Time of the first inspection that found this content
                          pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              devices:
                type: object
                description: The measured speed and memory of the trainers' hardware
                required:
                - basis
                - hardware
                - checkedAt
                properties:
                  basis:
                    type: string
                    description: Digest of the hardware, the limits and the request
                    maxLength: 32
                  hardware:
                    type: string
                    description: Digest of the settings that choose nodes and GPUs
                    maxLength: 32
                  checkedAt:
                    type: string
                    description: Time of the last check
                    pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
                  measured:
                    type: object
                    description: What the hub receives, with limits.cpu as the cores if set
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
                  wasSlower:
                    type: boolean
                    description: The last check was slower; the next one decides the classes
                  message:
                    type: string
                    description: Why the last check is incomplete
                    maxLength: 2048
                  failures:
                    type: integer
                    description: Incomplete checks in a row
                    minimum: 0
                    maximum: 10000000
              inheritsRules:
                type: boolean
                description: 'Always true: datasets inherit single rules'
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
