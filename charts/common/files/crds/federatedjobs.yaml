# Made by `make crds` from fedward_operator.api.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: federatedjobs.fedward.io
spec:
  group: fedward.io
  scope: Namespaced
  names:
    kind: FederatedJob
    listKind: FederatedJobList
    plural: federatedjobs
    singular: federatedjob
    shortNames:
    - fjob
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
    - name: Round
      type: string
      jsonPath: .status.progress
    - name: Sites
      type: string
      jsonPath: .status.participation
    - name: Score
      type: string
      jsonPath: .status.score
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Problem
      type: string
      jsonPath: .status.problem
    - name: Quorum
      type: string
      jsonPath: .status.conditions[?(@.type=="QuorumMet")].status
      priority: 1
    - name: Attempt
      type: string
      jsonPath: .status.attempt
      priority: 1
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Running")].message
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: A model trained across sites without moving their data
        properties:
          spec:
            type: object
            description: Specification of a FederatedJob.
            required:
            - model
            - data
            - sites
            properties:
              managedBy:
                type: string
                description: Deprecated. The hub ignores a job that names another controller than fedward.io/operator
                maxLength: 253
              model:
                type: object
                description: Model to train
                properties:
                  task:
                    type: string
                    description: The built-in task; if left out, classification with data.targets and else segmentation
                    enum:
                    - segmentation
                    - classification
                  auto:
                    type: object
                    description: Choose network, data, training and rounds from the sites' statistics; fields that are set
                      win
                    properties:
                      effort:
                        type: string
                        description: How large a network and how long a training; if left out, full with a GPU and else quick
                        enum:
                        - quick
                        - full
                      memory:
                        type: string
                        description: Memory that a training step may use, on the GPU if there is one; 8Gi if left out
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|k|Ki|M|Mi|G|Gi|T|Ti)?$
                      patients:
                        type: object
                        description: The rough number of patients at each site that shares no statistics. If left out, its
                          number of cases or else the other sites give it
                        maxProperties: 256
                        x-kubernetes-preserve-unknown-fields: true
                      scanSize:
                        type: array
                        description: The voxels of a typical scan along each axis, which are needed if no site shares statistics
                        minItems: 2
                        maxItems: 3
                        items:
                          type: integer
                          minimum: 1
                          maximum: 100000
                      scanSpacing:
                        type: array
                        description: The size of those voxels in millimetres; leave it out for 2D images without a spacing
                        minItems: 2
                        maxItems: 3
                        items:
                          type: number
                          maximum: 1000
                          minimum: 0
                          exclusiveMinimum: true
                  network:
                    type: object
                    description: A network, by name
                    properties:
                      name:
                        type: string
                        description: 'Class of monai.networks.nets, ResNetUNet, MobileNetUNet, DINOv2Probe, or DINOv2 or MobileNetV3
                          to classify. Default: "SegResNet"'
                        maxLength: 64
                      args:
                        type: object
                        description: Keyword arguments of the class; channels and classes follow from the data where left
                          out
                        default: {}
                        x-kubernetes-preserve-unknown-fields: true
                      pretrained:
                        type: string
                        description: Public weights to start from, for ResNetUNet, MobileNetUNet, DINOv2Probe, DINOv2, MobileNetV3
                        enum:
                        - timm/resnet18.a1_in1k
                        - timm/mobilenetv3_large_100.ra_in1k
                        - facebook/dinov2-small
                  bundle:
                    type: object
                    description: Your own MONAI bundle, which defines the training
                    required:
                    - configMap
                    properties:
                      configMap:
                        type: string
                        description: ConfigMap in the job's namespace; *.json goes to configs/, *.py to scripts/
                        pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                  script:
                    type: object
                    description: A training program
                    properties:
                      entry:
                        type: string
                        description: 'The file to run: a key of the ConfigMap, or a path'
                        default: train.py
                        minLength: 1
                        maxLength: 512
                      args:
                        type: array
                        description: Command-line arguments
                        default: []
                        maxItems: 64
                        items:
                          type: string
                          maxLength: 1024
                      processes:
                        type: integer
                        description: Processes at each site, one per GPU; above 1 torchrun starts them
                        default: 1
                        minimum: 1
                        maximum: 16
                      include:
                        type: array
                        description: Paths of further files, whose keys in the ConfigMap have dots for slashes; the program
                          then runs in its own folder
                        maxItems: 256
                        items:
                          type: string
                          pattern: ^[-_a-zA-Z0-9][-._a-zA-Z0-9]*(/[-_a-zA-Z0-9][-._a-zA-Z0-9]*)*$
                          maxLength: 253
                      configMap:
                        type: string
                        description: ConfigMap in the job's namespace; if left out, the image contains the program
                        pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                  initial:
                    type: object
                    description: Initial weights; random if left out
                    properties:
                      job:
                        type: string
                        description: Final model of an earlier job in the same namespace
                        pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                      persistentVolumeClaim:
                        type: object
                        description: A file on a volume
                        required:
                        - claimName
                        - path
                        properties:
                          claimName:
                            type: string
                            description: Claim in the job's namespace; for the claim of an earlier job use initial.job
                            pattern: ^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$
                          path:
                            type: string
                            description: Path of the file on the volume
                            pattern: ^[^/]
                            minLength: 1
                            maxLength: 1024
                        x-kubernetes-validations:
                        - rule: '!self.claimName.endsWith(''-aggregator'')'
                          message: 'claimName is the volume of another job; write initial: {job: NAME} to start from that
                            job''s model'
                      file:
                        type: string
                        description: A file on this machine, for fedward run
                        minLength: 1
                        maxLength: 4096
                      sha256:
                        type: string
                        description: SHA-256 of the file; required for a persistentVolumeClaim
                        pattern: ^[0-9a-f]{64}$
                    x-kubernetes-validations:
                    - rule: has(self.job) != has(self.persistentVolumeClaim)
                      message: needs exactly one of "job" and "persistentVolumeClaim"; "file" is for fedward run
                    - rule: '!has(self.persistentVolumeClaim) || has(self.sha256)'
                      message: a persistentVolumeClaim needs sha256, because hospitals approve the weights by it
                  local:
                    type: array
                    description: Shell patterns of tensors that stay at each site, such as head.*
                    default: []
                    maxItems: 64
                    items:
                      type: string
                      minLength: 1
                      maxLength: 256
                  trainable:
                    type: array
                    description: Shell patterns of the only tensors that training changes; the others get no noise, and stay
                      out of secure aggregation
                    minItems: 1
                    maxItems: 64
                    items:
                      type: string
                      minLength: 1
                      maxLength: 256
                  convertsNumbers:
                    type: boolean
                    description: The script or bundle reads the files itself, and converts each site's numbers of labels,
                      classes and channels. Without it, such code stops where the sites' numbers clash
                x-kubernetes-validations:
                - rule: has(self.auto) || [has(self.network), has(self.bundle), has(self.script)].exists_one(each, each)
                  message: needs exactly one of "network", "bundle" and "script", or "auto"
                - rule: '!has(self.auto) || !(has(self.bundle) || has(self.script))'
                  message: auto configures a built-in task; it does not go with bundle or script
              data:
                type: object
                description: Training data
                required:
                - dataset
                properties:
                  dataset:
                    type: string
                    description: Matched by name against each site's SitePolicy.datasets
                    pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  format:
                    type: string
                    description: 'Layout of the folder; auto detects it, files leaves reading to the training program, and
                      unlabelled gives that program every scan without masks or classes. Default: "auto"'
                    enum:
                    - auto
                    - brats2018
                    - brats2021
                    - brats2023
                    - decathlon
                    - nnunet
                    - files
                    - unlabelled
                  modalities:
                    type: array
                    description: 'Which volumes a case must have, in channel order. If left out, those of the sites'' data.
                      The default applies to BraTS, and if a site shares no statistics. Your own MONAI bundle ignores it.
                      Default: ["t1c", "t1n", "t2w", "t2f"]'
                    minItems: 1
                    maxItems: 16
                    items:
                      type: string
                      maxLength: 32
                  regions:
                    type: object
                    description: 'What to segment: each region by the names of its labels in dataset.json; if left out, one
                      for each label of the sites'' data, or wt, tc and et for BraTS. Task: segmentation. Your own MONAI bundle
                      ignores it'
                    minProperties: 1
                    maxProperties: 512
                    x-kubernetes-preserve-unknown-fields: true
                  patientPattern:
                    type: string
                    description: Regular expression whose first group is the patient in a case's name; all cases of a patient
                      stay in the same split
                    maxLength: 256
                  validationFraction:
                    type: number
                    description: 'Share of patients held out at each site; 0 only for a DINOv2Probe. Default: 0.2'
                    minimum: 0
                    maximum: 1
                    exclusiveMaximum: true
                  testFraction:
                    type: number
                    description: Share of patients at each site on which only the final model is scored
                    minimum: 0
                    exclusiveMinimum: true
                    maximum: 1
                    exclusiveMaximum: true
                  fold:
                    type: object
                    description: Test one fold of a cross-validation, instead of testFraction. A site's declared test cases
                      are left out
                    required:
                    - number
                    - count
                    properties:
                      number:
                        type: integer
                        description: The fold that this job tests, from 1 to count
                        minimum: 1
                        maximum: 20
                      count:
                        type: integer
                        description: Number of folds that each site's patients form
                        minimum: 2
                        maximum: 20
                  splitSeed:
                    type: integer
                    description: Random seed that draws the validation and test patients. If left out, the job's seed does
                    minimum: 0
                    maximum: 2147483648
                    exclusiveMaximum: true
                  unreadableCases:
                    type: string
                    description: 'Whether a case that cannot be read is left out and counted, or stops the site. Your own
                      MONAI bundle ignores it. Default: "skip"'
                    enum:
                    - skip
                    - stop
                  labelValues:
                    type: array
                    description: 'Values in predicted label maps; where regions overlap, a later one covers an earlier one.
                      Task: segmentation'
                    minItems: 1
                    maxItems: 512
                    items:
                      type: object
                      description: The value of a region in a predicted label map.
                      required:
                      - region
                      - value
                      properties:
                        region:
                          type: string
                          description: A key of data.regions
                          pattern: ^[A-Za-z][A-Za-z0-9_.-]{0,31}$
                        value:
                          type: integer
                          description: Its value in the label map
                          minimum: 1
                          maximum: 65535
                  targets:
                    type: array
                    description: 'The columns to predict. Task: classification'
                    minItems: 1
                    maxItems: 32
                    items:
                      type: object
                      description: A column that the model predicts.
                      required: &id001
                      - name
                      properties:
                        name:
                          type: string
                          description: A column of labels.csv
                          minLength: 1
                          maxLength: 64
                        classes:
                          type: array
                          description: 'Its values; of two, the second is the positive one. If left out, model.auto lists
                            those of all sites. Task: classification'
                          minItems: 2
                          maxItems: 64
                          items:
                            type: string
                            minLength: 1
                            maxLength: 64
                        threshold:
                          type: number
                          description: 'Of two classes, the probability from which the second is predicted. If left out, data.positiveShares
                            or else the validation patients decide; a job that only evaluates has that of model.initial. Task:
                            classification'
                          minimum: 0
                          maximum: 1
                  lesion:
                    type: string
                    description: 'A label of the masks; the classifier sees only the largest lesion with that label, and a
                      margin. If left out, it sees whole scans. Task: classification. Your own MONAI bundle ignores it'
                    minLength: 1
                    maxLength: 64
                  fitSplit:
                    type: boolean
                    description: 'Hold out no drawn group that is too small to be scored under a site''s minCases: it grows
                      or trains, but a program keeps a validation. Folds and declared splits stay. New jobs get it unless
                      they continue a model without it'
                  smallTest:
                    type: boolean
                    description: With fitSplit, a classifier's test needs only minCases patients, whatever their classes.
                      New jobs get it if their tests are added in a secure sum, unless they continue a model without it
                  decisionWeights:
                    type: object
                    description: 'For a target with more than two classes, a weight for each class; 1 where left out. The
                      class with the highest probability times weight is predicted. model.auto favours rare classes, and {}
                      predicts the most probable one. Task: classification. Your own MONAI bundle ignores it'
                    maxProperties: 32
                    additionalProperties:
                      type: object
                      maxProperties: 64
                      additionalProperties:
                        type: number
                        maximum: 1000000.0
                        minimum: 0
                        exclusiveMinimum: true
                  classLevel:
                    type: string
                    description: 'Whom a class describes. With patient, the logits of each patient''s scans are averaged,
                      and scores and predictions count patients. If left out, each scan is scored on its own. Task: classification.
                      Your own MONAI bundle ignores it'
                    enum:
                    - scan
                    - patient
                  positiveShares:
                    type: object
                    description: 'For a target with two classes, the positive one''s share of the cases, which becomes its
                      threshold. model.auto sets it for a linear head, and with {} the validation patients choose. Task: classification.
                      Your own MONAI bundle ignores it'
                    maxProperties: 32
                    additionalProperties:
                      type: number
                      minimum: 0
                      exclusiveMinimum: true
                      maximum: 1
                      exclusiveMaximum: true
                  smallestSizes:
                    type: object
                    description: 'For a region, the marked size from which a scan is positive: millilitres, or for 2D images
                      pixels at the model''s resolution. If left out, the validation patients choose; a job that only evaluates
                      has those of model.initial. Task: segmentation. Your own MONAI bundle ignores it'
                    maxProperties: 256
                    x-kubernetes-preserve-unknown-fields: true
                  checkLabelsAt:
                    type: array
                    description: Sites that stop unless they declare their labels, and each is part of a region. For a classifier
                      without noise, they stop if at least minCases patients have an unlisted class. model.auto names those
                      that share no statistics, so that none of their labels is lost. Your own MONAI bundle ignores it
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
              sites:
                type: object
                description: Participating sites
                properties:
                  names:
                    type: array
                    description: Names of FederatedSites
                    minItems: 1
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  selector:
                    type: object
                    description: Selects FederatedSites when the job starts
                    required:
                    - matchLabels
                    properties:
                      matchLabels:
                        type: object
                        description: Labels that a site must have
                        minProperties: 1
                        maxProperties: 64
                        x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-validations:
                - rule: '[has(self.names), has(self.selector)].exists_one(each, each)'
                  message: needs exactly one of "names" and "selector"
              study:
                type: object
                description: Who asks and why; hospitals read it in fedward review
                properties:
                  title:
                    type: string
                    description: Title of the study
                    maxLength: 200
                  purpose:
                    type: string
                    description: What the data are used for, in plain language
                    maxLength: 1000
                  contact:
                    type: string
                    description: The responsible person, and how to reach them
                    maxLength: 200
                  ethics:
                    type: string
                    description: The ethics committee and its reference number
                    maxLength: 200
                  controller:
                    type: string
                    description: The organisation that is responsible for the processing
                    maxLength: 300
                  hubOperator:
                    type: string
                    description: The organisation that runs the hub, and its country
                    maxLength: 300
                  recipients:
                    type: string
                    description: Legal names and countries of all who get the model or scores, now or later
                    maxLength: 1000
                  legalBasis:
                    type: string
                    description: The legal basis of the processing
                    maxLength: 300
                  retention:
                    type: string
                    description: How long hub, tracking server and recipients keep updates, scores and models
                    maxLength: 300
              seed:
                type: integer
                description: Random seed of the training. It also draws the validation and test patients, unless data.splitSeed
                  is set
                default: 0
                minimum: 0
                maximum: 2147483648
                exclusiveMaximum: true
              training:
                type: object
                description: Training at one site in one round
                properties:
                  localEpochs:
                    type: integer
                    description: 'Passes over the training cases in a round. Default: 2'
                    minimum: 1
                    maximum: 1000
                  localSteps:
                    type: integer
                    description: Optimiser steps in a round, whatever a site's size; replaces localEpochs
                    minimum: 1
                    maximum: 1000000
                  stepShares:
                    type: object
                    description: 'Built-in task: by site, the share of its steps that it takes, at least 0.125. A hub chooses
                      them for the slow sites of an automatic job; {} keeps all steps'
                    maxProperties: 256
                    x-kubernetes-preserve-unknown-fields: true
                  proximal:
                    type: number
                    description: "FedProx: weight \u03BC of the pull towards the global model (Li et al., 2020). Default:\
                      \ 0.0"
                    minimum: 0
                    maximum: 100
                  batchSize:
                    type: integer
                    description: 'Crops in a step. Your own MONAI bundle ignores it. Default: 1'
                    minimum: 1
                    maximum: 256
                  optimizer:
                    type: object
                    description: Made anew each round. Your own MONAI bundle ignores it
                    properties:
                      name:
                        type: string
                        description: 'Class of torch.optim, or Muon for hidden convolutions with AdamW for the other layers.
                          Default: "Adam"'
                        enum:
                        - Adam
                        - AdamW
                        - SGD
                        - Muon
                      lr:
                        type: number
                        description: 'Learning rate. Default: 0.0001'
                        maximum: 10
                        minimum: 0
                        exclusiveMinimum: true
                      weightDecay:
                        type: number
                        description: 'Weight decay. Default: 0.0'
                        minimum: 0
                        maximum: 1
                      schedule:
                        type: string
                        description: 'How the learning rate falls over all rounds; polynomial is nnU-Net''s (1 - t)^0.9. Default:
                          "constant"'
                        enum:
                        - constant
                        - cosine
                        - polynomial
                    default: {}
                  loss:
                    type: string
                    description: 'Sum of Dice and focal, or of Dice and cross-entropy. Task: segmentation. Your own MONAI
                      bundle ignores it. Default: "DiceFocal"'
                    enum:
                    - DiceFocal
                    - DiceCE
                  amp:
                    type: boolean
                    description: 'Mixed precision where there is a GPU. Your own MONAI bundle ignores it. Default: true'
                  cpuAmp:
                    type: boolean
                    description: 'Built-in task: mixed precision on a CPU that has bfloat16 instructions'
                  patch:
                    type: array
                    description: 'Voxels of a training crop and of the sliding window, two numbers for 2D images; a smaller
                      scan is padded to it. Your own MONAI bundle ignores it. Default: [128, 128, 128]'
                    minItems: 2
                    maxItems: 3
                    items:
                      type: integer
                      minimum: 1
                      maximum: 2048
                  spacing:
                    type: array
                    description: 'Millimetres between voxels that every case is resampled to; as it is where left out. Task:
                      segmentation. Your own MONAI bundle ignores it'
                    minItems: 2
                    maxItems: 3
                    items:
                      type: number
                      maximum: 100
                      minimum: 0
                      exclusiveMinimum: true
                  resize:
                    type: boolean
                    description: 'Resize every 2D image to pictureSize, or else to the patch; replaces spacing. Task: segmentation'
                  pictureSize:
                    type: array
                    description: 'With resize: pixels of the images that crops are cut from. Task: segmentation. Your own
                      MONAI bundle ignores it'
                    minItems: 2
                    maxItems: 2
                    items:
                      type: integer
                      minimum: 1
                      maximum: 2048
                  cacheRate:
                    type: number
                    description: 'Largest share of the cases kept preprocessed on disk. Your own MONAI bundle ignores it.
                      Default: 1.0'
                    minimum: 0
                    maximum: 1
                  weightCap:
                    type: integer
                    description: Most training cases that a site counts for; limits the effect of a false number
                    minimum: 1
                  differentialPrivacy:
                    type: object
                    description: 'Differential privacy for each patient. Task: segmentation and classification'
                    properties:
                      noiseMultiplier:
                        type: number
                        description: Standard deviation of the noise over maxGradNorm
                        minimum: 0.3
                        maximum: 1000
                      targetEpsilon:
                        type: number
                        description: "\u03B5 of the whole job; each site computes its noise from its patients"
                        maximum: 100
                        minimum: 0
                        exclusiveMinimum: true
                      maxGradNorm:
                        type: number
                        description: 'L2 norm that a patient''s gradient is clipped to. Default: 1.0'
                        minimum: 0
                        exclusiveMinimum: true
                      delta:
                        type: number
                        description: "The \u03B4 of the job; below 1 / number of patients. Default: 1e-05"
                        minimum: 0
                        exclusiveMinimum: true
                        maximum: 1
                        exclusiveMaximum: true
                      sharedNoise:
                        type: object
                        description: Each site adds only a part of the noise; for a linear head on DINOv2, with aggregation.secure
                        properties:
                          colludingSites:
                            type: integer
                            description: "Sites that may collude with the hub, or add no noise, while \u03B5 holds. Default:\
                              \ 1"
                            minimum: 1
                            maximum: 127
                      centeringRounds:
                        type: integer
                        description: 'The first rounds, in which a linear head finds the centre of the features in shrinking
                          steps. If left out, up to four rounds average the features. Task: classification'
                        minimum: 8
                        maximum: 20
                    x-kubernetes-validations:
                    - rule: '[has(self.noiseMultiplier), has(self.targetEpsilon)].exists_one(each, each)'
                      message: needs exactly one of "noiseMultiplier" and "targetEpsilon"
                  activation:
                    type: string
                    description: 'softmax for regions that exclude each other; sigmoid, if left out, lets them overlap. Task:
                      segmentation'
                    enum:
                    - sigmoid
                    - softmax
                  normalization:
                    type: array
                    description: "One for each modality; if left out, a window of \xB11000 for CT and nonzero for others"
                    minItems: 1
                    maxItems: 16
                    items:
                      type: object
                      description: How the intensities of one channel are scaled.
                      required:
                      - method
                      properties:
                        method:
                          type: string
                          description: 'zscore: each scan to mean 0 and deviation 1; nonzero: the same over its non-zero voxels;
                            window: clip to lower and upper, subtract mean and divide by std, for calibrated values such as
                            CT'
                          enum:
                          - zscore
                          - nonzero
                          - window
                        lower:
                          type: number
                          description: Lower end of the window
                          default: -1000.0
                        upper:
                          type: number
                          description: Upper end of the window
                          default: 1000.0
                        mean:
                          type: number
                          description: Subtracted after clipping to the window
                          default: 0.0
                        std:
                          type: number
                          description: Divisor after clipping to the window
                          default: 500.0
                          minimum: 0
                          exclusiveMinimum: true
                        furtherWindows:
                          type: array
                          description: 'Other windows in which a classifier also sees the channel. A linear head encodes each
                            separately, and a fine-tuned network takes them as colours. Task: classification'
                          minItems: 1
                          maxItems: 2
                          items:
                            type: object
                            description: A range of intensities that is shown from black to white.
                            required:
                            - lower
                            - upper
                            properties:
                              lower:
                                type: number
                                description: Lower end of the window
                              upper:
                                type: number
                                description: Upper end of the window
                  robustScaling:
                    type: boolean
                    description: Whether padding becomes background and a few extreme voxels are clipped before zscore or
                      nonzero scales a channel; other scans stay as they are. An automatic job turns this on. Your own MONAI
                      bundle ignores it
                  uprightSlices:
                    type: boolean
                    description: 'Whether a single CT or MR slice is turned as a viewer shows it, however it is stored; a
                      job that trains on 2D images gets this unless a site runs 0.13 or the plan of its initial model lacks
                      it, and a plan without it takes a slice on RAS axes upside down. Task: classification'
                  mirror:
                    type: array
                    description: 'Axes along which crops are mirrored at random: 0 left-right, 1 front-back, 2 foot-head;
                      if left out, none, but model.auto chooses those along which the masks show each label on both sides'
                    maxItems: 3
                    items:
                      type: integer
                      minimum: 0
                      maximum: 2
                  mirrorPrediction:
                    type: boolean
                    description: 'Whether scoring and prediction average each window with its mirror image along all axes
                      of mirror, which doubles the network''s work. The effort full may turn this on. Task: segmentation.
                      Your own MONAI bundle ignores it'
                  augmentation:
                    type: object
                    description: Random changes of training crops
                    properties:
                      probability:
                        type: number
                        description: 'Of rotation with scaling and translation, of gamma, of blur and of noise, each by itself.
                          Default: 0.2'
                        minimum: 0
                        maximum: 1
                      rotation:
                        type: number
                        description: 'Largest angle in degrees; thick slices turn only in their plane. Default: 0.0'
                        minimum: 0
                        maximum: 180
                      scaling:
                        type: number
                        description: 'Largest relative change of size. Default: 0.0'
                        minimum: 0
                        maximum: 0.5
                      translation:
                        type: number
                        description: Largest shift of a turned crop, as a share of its size
                        minimum: 0
                        maximum: 0.5
                      gamma:
                        type: number
                        description: 'Largest distance of the exponent from 1. Default: 0.0'
                        minimum: 0
                        maximum: 0.5
                      noise:
                        type: number
                        description: 'Largest standard deviation of Gaussian noise. Default: 0.0'
                        minimum: 0
                        maximum: 1
                      blur:
                        type: number
                        description: 'Largest standard deviation of a Gaussian blur, in the finest voxels. Task: segmentation'
                        minimum: 0
                        maximum: 3
                      intensity:
                        type: number
                        description: 'Largest change of contrast and of brightness, in every crop. Default: 0.1'
                        minimum: 0
                        maximum: 0.5
                  foregroundFraction:
                    type: number
                    description: 'Share of the crops that are centred on a region, the others lie anywhere; if left out, background
                      and each region are equally likely. Task: segmentation'
                    minimum: 0
                    maximum: 1
                  channelDropout:
                    type: number
                    description: 'Probability with which each channel is left out of a crop, such as 0.15. Above 0, cases
                      may lack channels, in training and in prediction. Task: segmentation. Your own MONAI bundle ignores
                      it'
                    minimum: 0
                    maximum: 0.5
                  initialOutputs:
                    type: array
                    description: 'What each output of model.initial stands for, in its order and with this job''s names; the
                      regions that both have keep their weights, and a program gets its labels in this order. It is filled
                      in for a model of the built-in task, and locally for an nnU-Net checkpoint. Task: segmentation. Your
                      own MONAI bundle ignores it'
                    minItems: 1
                    maxItems: 513
                    items:
                      type: string
                      pattern: ^[A-Za-z][A-Za-z0-9_.-]{0,31}$
                  initialChannels:
                    type: array
                    description: The channels of model.initial, in its order and with this job's names; those that both have
                      keep their weights. It is filled in for a model of the built-in task with other channels. Your own MONAI
                      bundle ignores it
                    minItems: 1
                    maxItems: 16
                    items:
                      type: string
                      maxLength: 32
                  initialTargets:
                    type: array
                    description: 'The targets and classes of model.initial, in its order and with this job''s names; those
                      that both have keep their weights. It is filled in for a model of the built-in task with other ones.
                      Task: classification. Your own MONAI bundle ignores it'
                    minItems: 1
                    maxItems: 32
                    items:
                      type: object
                      description: A column that the model predicts.
                      required: *id001
                      properties:
                        name:
                          type: string
                          description: A column of labels.csv
                          minLength: 1
                          maxLength: 64
                        classes:
                          type: array
                          description: 'Its values; of two, the second is the positive one. If left out, model.auto lists
                            those of all sites. Task: classification'
                          minItems: 2
                          maxItems: 64
                          items:
                            type: string
                            minLength: 1
                            maxLength: 64
                        threshold:
                          type: number
                          description: 'Of two classes, the probability from which the second is predicted. If left out, data.positiveShares
                            or else the validation patients decide; a job that only evaluates has that of model.initial. Task:
                            classification'
                          minimum: 0
                          maximum: 1
                  warmupSteps:
                    type: integer
                    description: Steps at the start of each round in which the learning rate rises
                    minimum: 0
                    maximum: 10000
                  largestComponent:
                    type: array
                    description: 'Regions that are always one piece; the model removes their small connected components if
                      that improves the sites'' validation Dice, and always with differentialPrivacy. Task: segmentation'
                    maxItems: 512
                    items:
                      type: string
                      pattern: ^[A-Za-z][A-Za-z0-9_.-]{0,31}$
                  componentShare:
                    type: number
                    description: 'Size from which largestComponent keeps a further component, as a share of the largest; a
                      job that trains gets 0.5, and a plan without it keeps only the largest. Task: segmentation'
                    maximum: 1
                    minimum: 0
                    exclusiveMinimum: true
                  updateRms:
                    type: number
                    description: 'Root mean square to which a site scales each update before the privacy filters, so that
                      a filter''s noise does not drown small updates; if left out, updates are not scaled. Task: segmentation'
                    minimum: 0
                    exclusiveMinimum: true
                  fitWindows:
                    type: boolean
                    description: 'Whether scoring and prediction skip a scan''s blank margin, and give a slice network fewer
                      and larger windows; if left out, windows of the patch''s size overlap by half. Task: segmentation'
                  predictionChecks:
                    type: boolean
                    description: 'Whether updates and model carry statistics of the sites'' scans, with which `fedward predict`
                      points out doubtful results and scans of another kind. Task: segmentation and classification'
                  coarseProfile:
                    type: boolean
                    description: 'Whether predictionChecks describes the training scans, by rounded means and one variance;
                      true if left out. Task: segmentation and classification'
                  penalties:
                    type: array
                    description: 'L2 penalties of a classifier''s linear head, strongest first; each gets an equal share of
                      the rounds, and the model that is best on the validation patients is kept, or else the middle one. Task:
                      classification'
                    minItems: 1
                    maxItems: 32
                    items:
                      type: number
                      maximum: 1000
                      minimum: 0
                      exclusiveMinimum: true
                  imageSizeRange:
                    type: array
                    description: 'Smallest and largest usual width and height of 2D images, in pixels; predictions and external
                      tests note an image beyond them. Task: segmentation. Your own MONAI bundle ignores it'
                    minItems: 2
                    maxItems: 2
                    items:
                      type: array
                      minItems: 2
                      maxItems: 2
                      items:
                        type: integer
                        minimum: 1
                default: {}
              rounds:
                type: object
                description: Number and length of rounds
                properties:
                  count:
                    type: integer
                    description: Rounds to train; 0 only evaluates the model. Required without model.auto, which raises it
                      if a linear head would not converge
                    minimum: 0
                    maximum: 10000
                  patience:
                    type: integer
                    description: Stop early after this many evaluations without a better model
                    minimum: 1
                    maximum: 10000
                  quorum:
                    description: 'Updates that a round needs to close: a number, or a percentage, rounded up'
                    default: 100%
                    minimum: 1
                    pattern: ^([1-9]|[1-9][0-9]|100)%$
                    x-kubernetes-int-or-string: true
                  minSites:
                    type: integer
                    description: Lower bound of the quorum
                    default: 1
                    minimum: 1
                    maximum: 256
                  deadline:
                    type: string
                    description: 'Time after which a quorum can close a round. Unless you set it, it counts from the last
                      advance of a site''s preparation or scoring. Default: "30m"'
                    pattern: ^([0-9]{1,4}h)?([0-9]{1,6}m)?([0-9]{1,8}(\.[0-9]{1,3})?s)?$
                    maxLength: 32
                  grace:
                    type: string
                    description: How long to wait for missing sites after the deadline, or once they are disconnected
                    default: 1m
                    pattern: ^([0-9]{1,4}h)?([0-9]{1,6}m)?([0-9]{1,8}(\.[0-9]{1,3})?s)?$
                    maxLength: 32
                default: {}
              aggregation:
                description: 'How updates are combined. Default: {"algorithm": "FedAvg"}'
                type: object
                properties:
                  algorithm:
                    type: string
                    enum:
                    - FedAdam
                    - FedAvg
                    - FedAvgM
                    - FedYogi
                    - Krum
                    - Median
                    - NormClippedMean
                    - TrimmedMean
                    description: Which of them
                  secure:
                    type: boolean
                    description: 'Secure aggregation (Bonawitz et al., 2017): the hub receives only the sum of the updates.
                      If left out, it is on wherever it can work'
                  weightExponent:
                    type: number
                    minimum: 0
                    maximum: 2
                    description: A site counts with its training cases to this power, or 1 if left out. More than 1 lowers
                      the privacy noise of unequal sites, and favours the large ones
                  serverLearningRate:
                    type: number
                    maximum: 10
                    minimum: 0
                    exclusiveMinimum: true
                    description: Step size at the server
                  beta1:
                    type: number
                    minimum: 0
                    maximum: 1
                    exclusiveMaximum: true
                    description: Decay of the first moment
                  beta2:
                    type: number
                    minimum: 0
                    maximum: 1
                    exclusiveMaximum: true
                    description: Decay of the second moment
                  tau:
                    type: number
                    maximum: 1
                    minimum: 0
                    exclusiveMinimum: true
                    description: Degree of adaptivity, added to the denominator
                  serverMomentum:
                    type: number
                    minimum: 0
                    maximum: 1
                    exclusiveMaximum: true
                    description: Share of the last step that the next one keeps
                  serverSchedule:
                    type: string
                    enum:
                    - constant
                    - cosine
                    - polynomial
                    description: How serverLearningRate falls over all rounds; constant if left out
                  byzantine:
                    type: integer
                    minimum: 0
                    description: Maximum number of malicious sites
                  keep:
                    type: integer
                    minimum: 1
                    description: How many updates are averaged; 1 is Krum, more is Multi-Krum
                  maxNorm:
                    type: number
                    minimum: 0
                    exclusiveMinimum: true
                    description: L2 norm that an update is scaled down to
                  trim:
                    type: number
                    minimum: 0
                    exclusiveMinimum: true
                    maximum: 0.5
                    exclusiveMaximum: true
                    description: The share of sites cut off at each end, rounded down
                x-kubernetes-validations:
                - rule: '!has(self.algorithm) || !has(self.beta1) || self.algorithm in [''FedAdam'', ''FedYogi'']'
                  message: beta1 goes with algorithm FedAdam or FedYogi only
                - rule: '!has(self.algorithm) || !has(self.beta2) || self.algorithm in [''FedAdam'', ''FedYogi'']'
                  message: beta2 goes with algorithm FedAdam or FedYogi only
                - rule: '!has(self.algorithm) || !has(self.byzantine) || self.algorithm in [''Krum'']'
                  message: byzantine goes with algorithm Krum only
                - rule: '!has(self.algorithm) || !has(self.keep) || self.algorithm in [''Krum'']'
                  message: keep goes with algorithm Krum only
                - rule: '!has(self.algorithm) || !has(self.maxNorm) || self.algorithm in [''NormClippedMean'']'
                  message: maxNorm goes with algorithm NormClippedMean only
                - rule: '!has(self.algorithm) || has(self.maxNorm) || !(self.algorithm in [''NormClippedMean''])'
                  message: algorithm NormClippedMean needs maxNorm
                - rule: '!has(self.algorithm) || !has(self.secure) || self.algorithm in [''FedAdam'', ''FedAvg'', ''FedAvgM'',
                    ''FedYogi'']'
                  message: secure goes with algorithm FedAdam or FedAvg or FedAvgM or FedYogi only
                - rule: '!has(self.algorithm) || !has(self.serverLearningRate) || self.algorithm in [''FedAdam'', ''FedAvgM'',
                    ''FedYogi'']'
                  message: serverLearningRate goes with algorithm FedAdam or FedAvgM or FedYogi only
                - rule: '!has(self.algorithm) || !has(self.serverMomentum) || self.algorithm in [''FedAvgM'']'
                  message: serverMomentum goes with algorithm FedAvgM only
                - rule: '!has(self.algorithm) || !has(self.serverSchedule) || self.algorithm in [''FedAvgM'']'
                  message: serverSchedule goes with algorithm FedAvgM only
                - rule: '!has(self.algorithm) || !has(self.tau) || self.algorithm in [''FedAdam'', ''FedYogi'']'
                  message: tau goes with algorithm FedAdam or FedYogi only
                - rule: '!has(self.algorithm) || !has(self.trim) || self.algorithm in [''TrimmedMean'']'
                  message: trim goes with algorithm TrimmedMean only
                - rule: '!has(self.algorithm) || !has(self.weightExponent) || self.algorithm in [''FedAdam'', ''FedAvg'',
                    ''FedAvgM'', ''FedYogi'']'
                  message: weightExponent goes with algorithm FedAdam or FedAvg or FedAvgM or FedYogi only
              privacy:
                type: object
                description: Filters that gateways run over each update; the site's required filters run after them
                default:
                  filters: []
                properties:
                  filters:
                    type: array
                    description: What the job asks for, in this order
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
              evaluation:
                type: object
                description: How models are evaluated
                properties:
                  every:
                    type: integer
                    description: 'Rounds between evaluations. Default: 1'
                    minimum: 1
                  metric:
                    type: string
                    description: The metric by which the best model is kept; where left out, dice for built-in segmentation,
                      auc for built-in classification, and the last model for other programs and for a newly fine-tuned classifier
                    maxLength: 64
                  direction:
                    type: string
                    description: 'Whether a higher or a lower metric is better; if left out, a well-known error such as hd95
                      or a loss is minimized. Default: "maximize"'
                    enum:
                    - maximize
                    - minimize
                  maxMetrics:
                    type: integer
                    description: 'Metrics that a site may report; 64 if left out. Only built-in segmentation may have more:
                      two for each region, plus three'
                    minimum: 64
                    maximum: 1088
                  externalSites:
                    type: array
                    description: Sites of the job that do not train; they score the final model on all their cases
                    minItems: 1
                    maxItems: 255
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  trainAlone:
                    type: boolean
                    description: Each site also trains alone, and reports the difference on its test patients
                  surfaceTolerance:
                    type: number
                    description: Millimetres for a segmentation's surface Dice; if left out, 1 and only in the test
                    maximum: 100
                    minimum: 0
                    exclusiveMinimum: true
                  noise:
                    type: object
                    description: 'Built-in tasks: each gateway releases only a few scores, with noise; if left out, they are
                      exact'
                    required:
                    - epsilon
                    properties:
                      epsilon:
                        type: number
                        description: "\u03B5 of all scores of the job together"
                        minimum: 0.01
                        maximum: 100.0
                      delta:
                        type: number
                        description: "Their \u03B4. Default: 1e-05"
                        maximum: 0.0001
                        minimum: 0
                        exclusiveMinimum: true
                  subgroups:
                    type: object
                    description: 'Built-in tasks: columns of the sites'' tables, each with the values whose test patients
                      are also scored apart, such as {sex: [female, male]}. A site releases only the columns that its policy
                      lists'
                    minProperties: 1
                    maxProperties: 4
                    additionalProperties:
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        type: string
                        minLength: 1
                        maxLength: 64
                  sampleFraction:
                    type: number
                    description: 'Built-in tasks: models are compared on this share of a large site''s validation patients,
                      always the same ones, and only the final model is validated on all; 1 validates each on all'
                    maximum: 1
                    minimum: 0
                    exclusiveMinimum: true
                  labelCheckCases:
                    type: integer
                    description: 'Built-in tasks: each site checks its labels once, on a sample of this many cases if it has
                      more; if left out, on an early sample and later on all cases'
                    minimum: 8
                    maximum: 100000000
                  early:
                    type: boolean
                    description: The sites validate the model of the first round too, and no untrained model
                default: {}
              transport:
                type: object
                description: How updates are encoded
                properties:
                  encoding:
                    type: string
                    description: 'How numbers are written in an update; fp16, bf16 and int8 round. Default: "fp32"'
                    enum:
                    - fp32
                    - fp16
                    - bf16
                    - int8
                    - sparse
                  compression:
                    type: string
                    description: How chunks are compressed
                    default: none
                    enum:
                    - none
                    - zstd
                default: {}
              tracking:
                type: object
                description: Experiment trackers
                required:
                - mlflow
                properties:
                  mlflow:
                    type: object
                    description: An MLflow server
                    required:
                    - uri
                    properties:
                      uri:
                        type: string
                        description: Address, http or https, without credentials
                        pattern: ^https?://[^\s/?#]+(/[^\s?#]*)?$
                        maxLength: 2048
                      experiment:
                        type: string
                        description: Experiment; NAMESPACE/JOB if left out
                        minLength: 1
                        maxLength: 250
                      secretName:
                        type: string
                        description: Secret in the job's namespace with MLFLOW_TRACKING_USERNAME, MLFLOW_TRACKING_PASSWORD,
                          MLFLOW_TRACKING_TOKEN, and ca.crt for a server with a private CA
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        minLength: 1
                        maxLength: 253
                    x-kubernetes-validations:
                    - rule: '!self.uri.matches(''^[^/]*//[^/]*@'')'
                      message: uri contains a user name or a password, which everybody who can read the job could see; set
                        MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD, or MLFLOW_TRACKING_TOKEN, in the environment
                        instead, or in the Secret that secretName gives
              resources:
                type: object
                description: Resources of one trainer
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
                    x-kubernetes-validations:
                    - rule: '!has(self.upTo) || self.upTo >= self.count'
                      message: upTo is below count, which is the fewest GPUs that a trainer needs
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
                description: Preferences for the trainer's pod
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
              image:
                type: string
                description: Trainer image; each site's own if left out
                pattern: ^[A-Za-z0-9][-A-Za-z0-9._:/]{0,255}(@sha256:[0-9a-f]{64})?$
                maxLength: 512
              suspend:
                type: boolean
                description: Stop the job; it resumes from its last checkpoint
                default: false
              activeDeadlineSeconds:
                type: integer
                description: Fail the job this long after status.startTime, even if it still waits for approvals
                minimum: 1
                maximum: 31536000
              ttlSecondsAfterFinished:
                type: integer
                description: Delete the finished job after this time
                minimum: 0
                maximum: 31536000
              backoffLimit:
                type: integer
                description: Restarts of each process before it counts as failed
                default: 3
                minimum: 0
                maximum: 100
              waitForRepair:
                type: boolean
                description: If failed sites leave no quorum, wait for their repair (the default); with false the job fails,
                  as a local run always does
            x-kubernetes-validations:
            - rule: has(self.model.auto) || has(self.rounds.count)
              message: rounds.count is required, unless model.auto chooses it
            - rule: '!has(self.model.script) || has(self.model.script.configMap) || (has(self.image) && self.image.contains(''@sha256:''))'
              message: 'a script without configMap is a file in the trainer image: name that image in spec.image, by digest
                (registry/name@sha256:...), because hospitals approve the code by it'
            - rule: '!has(self.model.script) || !has(self.resources) || !has(self.resources.gpu) || (has(self.resources.gpu.upTo)
                ? self.resources.gpu.upTo >= self.model.script.processes : self.resources.gpu.count == 0 || self.resources.gpu.count
                >= self.model.script.processes)'
              message: resources.gpu.count is below model.script.processes; each process needs a GPU
            - rule: '!has(self.model.bundle) || !has(self.training) || !has(self.training.differentialPrivacy)'
              message: training.differentialPrivacy does not work with model.bundle; use model.network or model.script
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.beta1)'
              message: aggregation.beta1 goes with algorithm FedAdam or FedYogi only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.beta2)'
              message: aggregation.beta2 goes with algorithm FedAdam or FedYogi only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.byzantine)'
              message: aggregation.byzantine goes with algorithm Krum only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.keep)'
              message: aggregation.keep goes with algorithm Krum only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.maxNorm)'
              message: aggregation.maxNorm goes with algorithm NormClippedMean only
            - rule: has(self.model.auto) || !has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.serverLearningRate)
              message: aggregation.serverLearningRate goes with algorithm FedAdam or FedAvgM or FedYogi only
            - rule: has(self.model.auto) || !has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.serverMomentum)
              message: aggregation.serverMomentum goes with algorithm FedAvgM only
            - rule: has(self.model.auto) || !has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.serverSchedule)
              message: aggregation.serverSchedule goes with algorithm FedAvgM only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.tau)'
              message: aggregation.tau goes with algorithm FedAdam or FedYogi only
            - rule: '!has(self.aggregation) || has(self.aggregation.algorithm) || !has(self.aggregation.trim)'
              message: aggregation.trim goes with algorithm TrimmedMean only
          status:
            type: object
            description: Status of a FederatedJob.
            properties:
              observedGeneration:
                type: integer
                description: Generation that this status describes
                default: 0
                minimum: 0
              planDigest:
                type: string
                description: SHA-256 of the plan; once set, spec is immutable
                pattern: ^[0-9a-f]{64}$
              jobUid:
                type: string
                description: 'Of a restored job: the uid that is in its plan'
                maxLength: 64
              attempt:
                type: integer
                description: Rises each time the job resumes
                default: 0
                minimum: 0
              repeated:
                type: object
                description: 'Only in stored jobs: the last round whose secure aggregation had to be repeated'
                required:
                - round
                - count
                properties:
                  round:
                    type: integer
                    description: Its number
                    minimum: 0
                  count:
                    type: integer
                    description: How often it was repeated
                    minimum: 1
              replacements:
                type: array
                description: Creation times of the aggregators that were replaced after restarts of a node
                maxItems: 64
                items:
                  type: string
                  pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              startTime:
                type: string
                description: When the job started or resumed, also after UpgradeNeeded; it may then wait for approvals
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              releaseTime:
                type: string
                description: When enough sites had admitted it; the report's time counts from then
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              completionTime:
                type: string
                description: When the job completed or failed
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              round:
                type: integer
                description: Current round
                default: 0
                minimum: 0
              rounds:
                type: integer
                description: Total rounds
                default: 0
                minimum: 0
              progress:
                type: string
                description: 'Current and total rounds: 7/30'
                default: ''
                maxLength: 32
              duration:
                type: object
                description: Expected duration, until the job ends; an estimate needs a built-in task and statistics
                required:
                - seconds
                - slowestSite
                - measured
                - message
                properties:
                  seconds:
                    type: integer
                    description: Time from preprocessing to the test, including what is done
                    minimum: 0
                  slowestSite:
                    type: string
                    description: The site that sets it
                    pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  measured:
                    type: boolean
                    description: Whether it follows from the last rounds; before the first, it is an estimate
                  message:
                    type: string
                    description: The same in words, with what it assumes
                    maxLength: 2048
                  sitesNeedingGpu:
                    type: array
                    description: Sites that would train for many hours on CPUs, by the plan's estimate
                    default: []
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  remainingSeconds:
                    type: integer
                    description: Time left when the open round began, once measured
                    minimum: 0
                  phases:
                    type: object
                    description: Seconds by phase, by the plan's estimate
                    maxProperties: 16
                    additionalProperties:
                      type: integer
                  sites:
                    type: array
                    description: The estimate by site
                    maxItems: 256
                    items:
                      type: object
                      description: What a job takes at one site, by the plan's estimate.
                      required:
                      - name
                      - seconds
                      properties:
                        name:
                          type: string
                          description: Name of the site
                          pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                        seconds:
                          type: integer
                          description: Its time without waiting for other sites
                          minimum: 0
                        trafficMegabytes:
                          type: integer
                          description: What it sends and receives; left out if unknown
                          minimum: 0
                        diskGibibytes:
                          type: integer
                          description: The stateVolume for all its cases; left out if unknown
                          minimum: 0
              participation:
                type: string
                description: 'Participating and selected sites: 3/4'
                default: ''
                maxLength: 32
              state:
                type: string
                description: Reason of the condition Running
                default: Pending
                pattern: ^[A-Za-z]{1,64}$
              problem:
                type: string
                description: Reason of the condition Degraded, while that is true
                pattern: ^[A-Za-z]{1,64}$
              stalledSince:
                type: string
                description: Since when too few trainers run for the job to advance
                pattern: ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?Z$
              queuePosition:
                type: integer
                description: Its worst place in the queue of a site, while it waits for a slot
                minimum: 1
              metrics:
                type: object
                description: Over the validation cases of all sites, of the last model that they all evaluated. With evaluation.sampleFraction,
                  all scores are of samples until the final model is validated
                maxProperties: 1088
                additionalProperties:
                  type: number
              score:
                type: number
                description: Value of evaluation.metric
              evaluatedRound:
                type: integer
                description: Round of the model that metrics and score are of; 0 is the initial model
                minimum: 0
              model:
                type: object
                description: Best model, or the last one if evaluation.metric is empty
                required:
                - round
                - sha256
                properties:
                  round:
                    type: integer
                    description: Round that produced it
                    minimum: 0
                  sha256:
                    type: string
                    description: SHA-256 of its safetensors file
                    pattern: ^[0-9a-f]{64}$
                  score:
                    type: number
                    description: Its evaluation.metric over the sites that validated it
                  headlines:
                    type: array
                    description: Its validation score and, once the job has completed, its pooled tests
                    maxItems: 3
                    items:
                      type: object
                      description: A model's main figure in one split.
                      required:
                      - split
                      properties:
                        split:
                          type: string
                          description: validation, test or external
                          maxLength: 16
                        name:
                          type: string
                          description: What it is, for example log loss at 2 of 3 sites
                          maxLength: 128
                        value:
                          type: number
                          description: Left out if sites have withheld it
                  thresholds:
                    type: object
                    description: The probability from which a classifier predicts each class, or a segmentation's smallest
                      sizes
                    maxProperties: 256
                    additionalProperties:
                      type: number
                  sites:
                    type: array
                    description: Sites whose updates were in the round that produced it
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  missingSites:
                    type: array
                    description: Other training sites of the job, to which it is not fitted
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                  absentSites:
                    type: array
                    description: Those of missingSites that did not train it in any earlier round either
                    maxItems: 256
                    items:
                      type: string
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
              choices:
                type: array
                description: What model.auto chose, and why
                maxItems: 64
                items:
                  type: object
                  description: A setting that model.auto chose.
                  required:
                  - field
                  - value
                  - reason
                  properties:
                    field:
                      type: string
                      description: Path in the spec
                      maxLength: 512
                    value:
                      type: string
                      description: Its value; the plan has a long one in full
                      maxLength: 512
                    reason:
                      type: string
                      description: Why it was chosen
                      maxLength: 512
              dataWarnings:
                type: array
                description: Warnings about the data when the plan was made, by code
                maxItems: 128
                items:
                  type: object
                  description: A warning about the data of the sites that share statistics.
                  required:
                  - code
                  - sites
                  properties:
                    code:
                      type: string
                      description: For example LabelMapEmpty or LabelsDiffer
                      pattern: ^[A-Za-z]{1,64}$
                    sites:
                      type: array
                      description: Sites that it concerns
                      maxItems: 256
                      items:
                        type: string
                        pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    count:
                      type: integer
                      description: Sum of their counts; a difference between sites has none
                      minimum: 0
              outlook:
                type: array
                description: What each site can contribute, by its statistics when the plan was made. A split that its dataset
                  declares, or that it keeps for an approved study, can change the answers. Removed when the job completes
                maxItems: 256
                items:
                  type: object
                  description: Whether a site is large enough for its minCases, and how many patients it lacks otherwise.
                  required:
                  - site
                  - training
                  - validation
                  - test
                  properties:
                    site:
                      type: string
                      description: Name of the site
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    training:
                      type: string
                      description: Whether it can train
                      maxLength: 2048
                    validation:
                      type: string
                      description: Whether its validation scores can leave
                      maxLength: 2048
                    test:
                      type: string
                      description: Whether its test scores can leave, by themselves or in a secure sum
                      maxLength: 2048
                    missing:
                      type: string
                      description: Which pooled test figures can lack the site, and what would complete them
                      maxLength: 2048
                    caveat:
                      type: string
                      description: What the answers cannot take into account
                      maxLength: 2048
              sites:
                type: array
                description: Selected sites
                default: []
                maxItems: 256
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - name
                items:
                  type: object
                  description: Status of one site.
                  required:
                  - name
                  - state
                  properties:
                    name:
                      type: string
                      description: Name of the site
                      pattern: ^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$
                    state:
                      type: string
                      description: For example Pending, Refused, Training or Lost
                      pattern: ^[A-Za-z]{1,64}$
                    reason:
                      type: string
                      description: Machine-readable cause
                      pattern: ^[A-Za-z]{1,64}$
                    message:
                      type: string
                      description: Explanation
                      default: ''
                      maxLength: 2048
                    crash:
                      type: string
                      description: Where the job's code failed at the site, if its policy has export.crashPlace
                      maxLength: 2048
                    round:
                      type: integer
                      description: Last round of the site
                      default: 0
                      minimum: 0
                    samples:
                      type: integer
                      description: Number of training cases
                      minimum: 0
                    metrics:
                      type: object
                      description: Metrics of the last model that it evaluated; of more than 64, the report has the others
                      maxProperties: 64
                      additionalProperties:
                        type: number
                    evaluatedRound:
                      type: integer
                      description: Round of that model
                      minimum: 0
                    labelCheck:
                      type: object
                      description: Verdict on the labels of the site
                      required:
                      - reason
                      properties:
                        reason:
                          type: string
                          description: For example MasksMirrored, ModelPoorAtSite or NoCommonFault
                          pattern: ^[A-Za-z]{1,64}$
                        message:
                          type: string
                          description: Explanation, and what to ask the hospital
                          default: ''
                          maxLength: 512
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
        - rule: size(self.metadata.name) <= 40 && self.metadata.name.matches('^[a-z][-a-z0-9]*$')
          message: a job's name has at most 40 characters, starts with a letter and has no dot
        - rule: '!has(oldSelf.status) || !has(oldSelf.status.planDigest) || ((has(self.spec.managedBy) == has(oldSelf.spec.managedBy)
            && (!has(self.spec.managedBy) || self.spec.managedBy == oldSelf.spec.managedBy)) && (has(self.spec.model) == has(oldSelf.spec.model)
            && (!has(self.spec.model) || (has(self.spec.model.task) == has(oldSelf.spec.model.task) && (!has(self.spec.model.task)
            || self.spec.model.task == oldSelf.spec.model.task)) && (has(self.spec.model.auto) == has(oldSelf.spec.model.auto)
            && (!has(self.spec.model.auto) || self.spec.model.auto == oldSelf.spec.model.auto)) && (has(self.spec.model.network)
            == has(oldSelf.spec.model.network) && (!has(self.spec.model.network) || (has(self.spec.model.network.name) ==
            has(oldSelf.spec.model.network.name) ? !has(self.spec.model.network.name) || self.spec.model.network.name == oldSelf.spec.model.network.name
            : !has(self.spec.model.auto) && (has(self.spec.model.network.name) ? self.spec.model.network.name == "SegResNet"
            : oldSelf.spec.model.network.name == "SegResNet")) && (has(self.spec.model.network.args) == has(oldSelf.spec.model.network.args)
            && (!has(self.spec.model.network.args) || self.spec.model.network.args == oldSelf.spec.model.network.args)) &&
            (has(self.spec.model.network.pretrained) == has(oldSelf.spec.model.network.pretrained) && (!has(self.spec.model.network.pretrained)
            || self.spec.model.network.pretrained == oldSelf.spec.model.network.pretrained)))) && (has(self.spec.model.bundle)
            == has(oldSelf.spec.model.bundle) && (!has(self.spec.model.bundle) || self.spec.model.bundle == oldSelf.spec.model.bundle))
            && (has(self.spec.model.script) == has(oldSelf.spec.model.script) && (!has(self.spec.model.script) || self.spec.model.script
            == oldSelf.spec.model.script)) && (has(self.spec.model.initial) == has(oldSelf.spec.model.initial) && (!has(self.spec.model.initial)
            || self.spec.model.initial == oldSelf.spec.model.initial)) && (has(self.spec.model.local) == has(oldSelf.spec.model.local)
            && (!has(self.spec.model.local) || self.spec.model.local == oldSelf.spec.model.local)) && (has(self.spec.model.trainable)
            == has(oldSelf.spec.model.trainable) && (!has(self.spec.model.trainable) || self.spec.model.trainable == oldSelf.spec.model.trainable))
            && (has(self.spec.model.convertsNumbers) == has(oldSelf.spec.model.convertsNumbers) && (!has(self.spec.model.convertsNumbers)
            || self.spec.model.convertsNumbers == oldSelf.spec.model.convertsNumbers)))) && (has(self.spec.data) == has(oldSelf.spec.data)
            && (!has(self.spec.data) || (has(self.spec.data.dataset) == has(oldSelf.spec.data.dataset) && (!has(self.spec.data.dataset)
            || self.spec.data.dataset == oldSelf.spec.data.dataset)) && (has(self.spec.data.format) == has(oldSelf.spec.data.format)
            ? !has(self.spec.data.format) || self.spec.data.format == oldSelf.spec.data.format : !has(self.spec.model.auto)
            && (has(self.spec.data.format) ? self.spec.data.format == "auto" : oldSelf.spec.data.format == "auto")) && (has(self.spec.data.modalities)
            == has(oldSelf.spec.data.modalities) ? !has(self.spec.data.modalities) || self.spec.data.modalities == oldSelf.spec.data.modalities
            : !has(self.spec.model.auto) && (has(self.spec.data.modalities) ? self.spec.data.modalities == ["t1c", "t1n",
            "t2w", "t2f"] : oldSelf.spec.data.modalities == ["t1c", "t1n", "t2w", "t2f"])) && (has(self.spec.data.regions)
            == has(oldSelf.spec.data.regions) && (!has(self.spec.data.regions) || self.spec.data.regions == oldSelf.spec.data.regions))
            && (has(self.spec.data.patientPattern) == has(oldSelf.spec.data.patientPattern) && (!has(self.spec.data.patientPattern)
            || self.spec.data.patientPattern == oldSelf.spec.data.patientPattern)) && (has(self.spec.data.validationFraction)
            == has(oldSelf.spec.data.validationFraction) ? !has(self.spec.data.validationFraction) || self.spec.data.validationFraction
            == oldSelf.spec.data.validationFraction : !has(self.spec.model.auto) && (has(self.spec.data.validationFraction)
            ? self.spec.data.validationFraction == 0.2 : oldSelf.spec.data.validationFraction == 0.2)) && (has(self.spec.data.testFraction)
            == has(oldSelf.spec.data.testFraction) && (!has(self.spec.data.testFraction) || self.spec.data.testFraction ==
            oldSelf.spec.data.testFraction)) && (has(self.spec.data.fold) == has(oldSelf.spec.data.fold) && (!has(self.spec.data.fold)
            || (has(self.spec.data.fold.number) == has(oldSelf.spec.data.fold.number) && (!has(self.spec.data.fold.number)
            || self.spec.data.fold.number == oldSelf.spec.data.fold.number)) && (has(self.spec.data.fold.count) == has(oldSelf.spec.data.fold.count)
            && (!has(self.spec.data.fold.count) || self.spec.data.fold.count == oldSelf.spec.data.fold.count)))) && (has(self.spec.data.splitSeed)
            == has(oldSelf.spec.data.splitSeed) && (!has(self.spec.data.splitSeed) || self.spec.data.splitSeed == oldSelf.spec.data.splitSeed))
            && (has(self.spec.data.unreadableCases) == has(oldSelf.spec.data.unreadableCases) ? !has(self.spec.data.unreadableCases)
            || self.spec.data.unreadableCases == oldSelf.spec.data.unreadableCases : !has(self.spec.model.auto) && (has(self.spec.data.unreadableCases)
            ? self.spec.data.unreadableCases == "skip" : oldSelf.spec.data.unreadableCases == "skip")) && (has(self.spec.data.labelValues)
            == has(oldSelf.spec.data.labelValues) && (!has(self.spec.data.labelValues) || self.spec.data.labelValues == oldSelf.spec.data.labelValues))
            && (has(self.spec.data.targets) == has(oldSelf.spec.data.targets) && (!has(self.spec.data.targets) || self.spec.data.targets
            == oldSelf.spec.data.targets)) && (has(self.spec.data.lesion) == has(oldSelf.spec.data.lesion) && (!has(self.spec.data.lesion)
            || self.spec.data.lesion == oldSelf.spec.data.lesion)) && (has(self.spec.data.fitSplit) == has(oldSelf.spec.data.fitSplit)
            && (!has(self.spec.data.fitSplit) || self.spec.data.fitSplit == oldSelf.spec.data.fitSplit)) && (has(self.spec.data.smallTest)
            == has(oldSelf.spec.data.smallTest) && (!has(self.spec.data.smallTest) || self.spec.data.smallTest == oldSelf.spec.data.smallTest))
            && (has(self.spec.data.decisionWeights) == has(oldSelf.spec.data.decisionWeights) && (!has(self.spec.data.decisionWeights)
            || self.spec.data.decisionWeights == oldSelf.spec.data.decisionWeights)) && (has(self.spec.data.classLevel) ==
            has(oldSelf.spec.data.classLevel) && (!has(self.spec.data.classLevel) || self.spec.data.classLevel == oldSelf.spec.data.classLevel))
            && (has(self.spec.data.positiveShares) == has(oldSelf.spec.data.positiveShares) && (!has(self.spec.data.positiveShares)
            || self.spec.data.positiveShares == oldSelf.spec.data.positiveShares)) && (has(self.spec.data.smallestSizes) ==
            has(oldSelf.spec.data.smallestSizes) && (!has(self.spec.data.smallestSizes) || self.spec.data.smallestSizes ==
            oldSelf.spec.data.smallestSizes)) && (has(self.spec.data.checkLabelsAt) == has(oldSelf.spec.data.checkLabelsAt)
            && (!has(self.spec.data.checkLabelsAt) || self.spec.data.checkLabelsAt == oldSelf.spec.data.checkLabelsAt))))
            && (has(self.spec.sites) == has(oldSelf.spec.sites) && (!has(self.spec.sites) || self.spec.sites == oldSelf.spec.sites))
            && (has(self.spec.study) == has(oldSelf.spec.study) && (!has(self.spec.study) || self.spec.study == oldSelf.spec.study))
            && (has(self.spec.seed) == has(oldSelf.spec.seed) && (!has(self.spec.seed) || self.spec.seed == oldSelf.spec.seed))
            && (has(self.spec.training) == has(oldSelf.spec.training) && (!has(self.spec.training) || (has(self.spec.training.localEpochs)
            == has(oldSelf.spec.training.localEpochs) ? !has(self.spec.training.localEpochs) || self.spec.training.localEpochs
            == oldSelf.spec.training.localEpochs : !has(self.spec.model.auto) && (has(self.spec.training.localEpochs) ? self.spec.training.localEpochs
            == 2 : oldSelf.spec.training.localEpochs == 2)) && (has(self.spec.training.localSteps) == has(oldSelf.spec.training.localSteps)
            && (!has(self.spec.training.localSteps) || self.spec.training.localSteps == oldSelf.spec.training.localSteps))
            && (has(self.spec.training.stepShares) == has(oldSelf.spec.training.stepShares) && (!has(self.spec.training.stepShares)
            || self.spec.training.stepShares == oldSelf.spec.training.stepShares)) && (has(self.spec.training.proximal) ==
            has(oldSelf.spec.training.proximal) ? !has(self.spec.training.proximal) || self.spec.training.proximal == oldSelf.spec.training.proximal
            : !has(self.spec.model.auto) && (has(self.spec.training.proximal) ? self.spec.training.proximal == 0.0 : oldSelf.spec.training.proximal
            == 0.0)) && (has(self.spec.training.batchSize) == has(oldSelf.spec.training.batchSize) ? !has(self.spec.training.batchSize)
            || self.spec.training.batchSize == oldSelf.spec.training.batchSize : !has(self.spec.model.auto) && (has(self.spec.training.batchSize)
            ? self.spec.training.batchSize == 1 : oldSelf.spec.training.batchSize == 1)) && (has(self.spec.training.optimizer)
            == has(oldSelf.spec.training.optimizer) && (!has(self.spec.training.optimizer) || (has(self.spec.training.optimizer.name)
            == has(oldSelf.spec.training.optimizer.name) ? !has(self.spec.training.optimizer.name) || self.spec.training.optimizer.name
            == oldSelf.spec.training.optimizer.name : !has(self.spec.model.auto) && (has(self.spec.training.optimizer.name)
            ? self.spec.training.optimizer.name == "Adam" : oldSelf.spec.training.optimizer.name == "Adam")) && (has(self.spec.training.optimizer.lr)
            == has(oldSelf.spec.training.optimizer.lr) ? !has(self.spec.training.optimizer.lr) || self.spec.training.optimizer.lr
            == oldSelf.spec.training.optimizer.lr : !has(self.spec.model.auto) && (has(self.spec.training.optimizer.lr) ?
            self.spec.training.optimizer.lr == 0.0001 : oldSelf.spec.training.optimizer.lr == 0.0001)) && (has(self.spec.training.optimizer.weightDecay)
            == has(oldSelf.spec.training.optimizer.weightDecay) ? !has(self.spec.training.optimizer.weightDecay) || self.spec.training.optimizer.weightDecay
            == oldSelf.spec.training.optimizer.weightDecay : !has(self.spec.model.auto) && (has(self.spec.training.optimizer.weightDecay)
            ? self.spec.training.optimizer.weightDecay == 0.0 : oldSelf.spec.training.optimizer.weightDecay == 0.0)) && (has(self.spec.training.optimizer.schedule)
            == has(oldSelf.spec.training.optimizer.schedule) ? !has(self.spec.training.optimizer.schedule) || self.spec.training.optimizer.schedule
            == oldSelf.spec.training.optimizer.schedule : !has(self.spec.model.auto) && (has(self.spec.training.optimizer.schedule)
            ? self.spec.training.optimizer.schedule == "constant" : oldSelf.spec.training.optimizer.schedule == "constant"))))
            && (has(self.spec.training.loss) == has(oldSelf.spec.training.loss) ? !has(self.spec.training.loss) || self.spec.training.loss
            == oldSelf.spec.training.loss : !has(self.spec.model.auto) && (has(self.spec.training.loss) ? self.spec.training.loss
            == "DiceFocal" : oldSelf.spec.training.loss == "DiceFocal")) && (has(self.spec.training.amp) == has(oldSelf.spec.training.amp)
            ? !has(self.spec.training.amp) || self.spec.training.amp == oldSelf.spec.training.amp : !has(self.spec.model.auto)
            && (has(self.spec.training.amp) ? self.spec.training.amp == true : oldSelf.spec.training.amp == true)) && (has(self.spec.training.cpuAmp)
            == has(oldSelf.spec.training.cpuAmp) && (!has(self.spec.training.cpuAmp) || self.spec.training.cpuAmp == oldSelf.spec.training.cpuAmp))
            && (has(self.spec.training.patch) == has(oldSelf.spec.training.patch) ? !has(self.spec.training.patch) || self.spec.training.patch
            == oldSelf.spec.training.patch : !has(self.spec.model.auto) && (has(self.spec.training.patch) ? self.spec.training.patch
            == [128, 128, 128] : oldSelf.spec.training.patch == [128, 128, 128])) && (has(self.spec.training.spacing) == has(oldSelf.spec.training.spacing)
            && (!has(self.spec.training.spacing) || self.spec.training.spacing == oldSelf.spec.training.spacing)) && (has(self.spec.training.resize)
            == has(oldSelf.spec.training.resize) && (!has(self.spec.training.resize) || self.spec.training.resize == oldSelf.spec.training.resize))
            && (has(self.spec.training.pictureSize) == has(oldSelf.spec.training.pictureSize) && (!has(self.spec.training.pictureSize)
            || self.spec.training.pictureSize == oldSelf.spec.training.pictureSize)) && (has(self.spec.training.cacheRate)
            == has(oldSelf.spec.training.cacheRate) ? !has(self.spec.training.cacheRate) || self.spec.training.cacheRate ==
            oldSelf.spec.training.cacheRate : !has(self.spec.model.auto) && (has(self.spec.training.cacheRate) ? self.spec.training.cacheRate
            == 1.0 : oldSelf.spec.training.cacheRate == 1.0)) && (has(self.spec.training.weightCap) == has(oldSelf.spec.training.weightCap)
            && (!has(self.spec.training.weightCap) || self.spec.training.weightCap == oldSelf.spec.training.weightCap)) &&
            (has(self.spec.training.differentialPrivacy) == has(oldSelf.spec.training.differentialPrivacy) && (!has(self.spec.training.differentialPrivacy)
            || (has(self.spec.training.differentialPrivacy.noiseMultiplier) == has(oldSelf.spec.training.differentialPrivacy.noiseMultiplier)
            && (!has(self.spec.training.differentialPrivacy.noiseMultiplier) || self.spec.training.differentialPrivacy.noiseMultiplier
            == oldSelf.spec.training.differentialPrivacy.noiseMultiplier)) && (has(self.spec.training.differentialPrivacy.targetEpsilon)
            == has(oldSelf.spec.training.differentialPrivacy.targetEpsilon) && (!has(self.spec.training.differentialPrivacy.targetEpsilon)
            || self.spec.training.differentialPrivacy.targetEpsilon == oldSelf.spec.training.differentialPrivacy.targetEpsilon))
            && (has(self.spec.training.differentialPrivacy.maxGradNorm) == has(oldSelf.spec.training.differentialPrivacy.maxGradNorm)
            ? !has(self.spec.training.differentialPrivacy.maxGradNorm) || self.spec.training.differentialPrivacy.maxGradNorm
            == oldSelf.spec.training.differentialPrivacy.maxGradNorm : !has(self.spec.model.auto) && (has(self.spec.training.differentialPrivacy.maxGradNorm)
            ? self.spec.training.differentialPrivacy.maxGradNorm == 1.0 : oldSelf.spec.training.differentialPrivacy.maxGradNorm
            == 1.0)) && (has(self.spec.training.differentialPrivacy.delta) == has(oldSelf.spec.training.differentialPrivacy.delta)
            ? !has(self.spec.training.differentialPrivacy.delta) || self.spec.training.differentialPrivacy.delta == oldSelf.spec.training.differentialPrivacy.delta
            : !has(self.spec.model.auto) && (has(self.spec.training.differentialPrivacy.delta) ? self.spec.training.differentialPrivacy.delta
            == 1e-05 : oldSelf.spec.training.differentialPrivacy.delta == 1e-05)) && (has(self.spec.training.differentialPrivacy.sharedNoise)
            == has(oldSelf.spec.training.differentialPrivacy.sharedNoise) && (!has(self.spec.training.differentialPrivacy.sharedNoise)
            || (has(self.spec.training.differentialPrivacy.sharedNoise.colludingSites) == has(oldSelf.spec.training.differentialPrivacy.sharedNoise.colludingSites)
            ? !has(self.spec.training.differentialPrivacy.sharedNoise.colludingSites) || self.spec.training.differentialPrivacy.sharedNoise.colludingSites
            == oldSelf.spec.training.differentialPrivacy.sharedNoise.colludingSites : !has(self.spec.model.auto) && (has(self.spec.training.differentialPrivacy.sharedNoise.colludingSites)
            ? self.spec.training.differentialPrivacy.sharedNoise.colludingSites == 1 : oldSelf.spec.training.differentialPrivacy.sharedNoise.colludingSites
            == 1)))) && (has(self.spec.training.differentialPrivacy.centeringRounds) == has(oldSelf.spec.training.differentialPrivacy.centeringRounds)
            && (!has(self.spec.training.differentialPrivacy.centeringRounds) || self.spec.training.differentialPrivacy.centeringRounds
            == oldSelf.spec.training.differentialPrivacy.centeringRounds)))) && (has(self.spec.training.activation) == has(oldSelf.spec.training.activation)
            && (!has(self.spec.training.activation) || self.spec.training.activation == oldSelf.spec.training.activation))
            && (has(self.spec.training.normalization) == has(oldSelf.spec.training.normalization) && (!has(self.spec.training.normalization)
            || self.spec.training.normalization == oldSelf.spec.training.normalization)) && (has(self.spec.training.robustScaling)
            == has(oldSelf.spec.training.robustScaling) && (!has(self.spec.training.robustScaling) || self.spec.training.robustScaling
            == oldSelf.spec.training.robustScaling)) && (has(self.spec.training.uprightSlices) == has(oldSelf.spec.training.uprightSlices)
            && (!has(self.spec.training.uprightSlices) || self.spec.training.uprightSlices == oldSelf.spec.training.uprightSlices))
            && (has(self.spec.training.mirror) == has(oldSelf.spec.training.mirror) && (!has(self.spec.training.mirror) ||
            self.spec.training.mirror == oldSelf.spec.training.mirror)) && (has(self.spec.training.mirrorPrediction) == has(oldSelf.spec.training.mirrorPrediction)
            && (!has(self.spec.training.mirrorPrediction) || self.spec.training.mirrorPrediction == oldSelf.spec.training.mirrorPrediction))
            && (has(self.spec.training.augmentation) == has(oldSelf.spec.training.augmentation) && (!has(self.spec.training.augmentation)
            || (has(self.spec.training.augmentation.probability) == has(oldSelf.spec.training.augmentation.probability) ?
            !has(self.spec.training.augmentation.probability) || self.spec.training.augmentation.probability == oldSelf.spec.training.augmentation.probability
            : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.probability) ? self.spec.training.augmentation.probability
            == 0.2 : oldSelf.spec.training.augmentation.probability == 0.2)) && (has(self.spec.training.augmentation.rotation)
            == has(oldSelf.spec.training.augmentation.rotation) ? !has(self.spec.training.augmentation.rotation) || self.spec.training.augmentation.rotation
            == oldSelf.spec.training.augmentation.rotation : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.rotation)
            ? self.spec.training.augmentation.rotation == 0.0 : oldSelf.spec.training.augmentation.rotation == 0.0)) && (has(self.spec.training.augmentation.scaling)
            == has(oldSelf.spec.training.augmentation.scaling) ? !has(self.spec.training.augmentation.scaling) || self.spec.training.augmentation.scaling
            == oldSelf.spec.training.augmentation.scaling : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.scaling)
            ? self.spec.training.augmentation.scaling == 0.0 : oldSelf.spec.training.augmentation.scaling == 0.0)) && (has(self.spec.training.augmentation.translation)
            == has(oldSelf.spec.training.augmentation.translation) && (!has(self.spec.training.augmentation.translation) ||
            self.spec.training.augmentation.translation == oldSelf.spec.training.augmentation.translation)) && (has(self.spec.training.augmentation.gamma)
            == has(oldSelf.spec.training.augmentation.gamma) ? !has(self.spec.training.augmentation.gamma) || self.spec.training.augmentation.gamma
            == oldSelf.spec.training.augmentation.gamma : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.gamma)
            ? self.spec.training.augmentation.gamma == 0.0 : oldSelf.spec.training.augmentation.gamma == 0.0)) && (has(self.spec.training.augmentation.noise)
            == has(oldSelf.spec.training.augmentation.noise) ? !has(self.spec.training.augmentation.noise) || self.spec.training.augmentation.noise
            == oldSelf.spec.training.augmentation.noise : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.noise)
            ? self.spec.training.augmentation.noise == 0.0 : oldSelf.spec.training.augmentation.noise == 0.0)) && (has(self.spec.training.augmentation.blur)
            == has(oldSelf.spec.training.augmentation.blur) && (!has(self.spec.training.augmentation.blur) || self.spec.training.augmentation.blur
            == oldSelf.spec.training.augmentation.blur)) && (has(self.spec.training.augmentation.intensity) == has(oldSelf.spec.training.augmentation.intensity)
            ? !has(self.spec.training.augmentation.intensity) || self.spec.training.augmentation.intensity == oldSelf.spec.training.augmentation.intensity
            : !has(self.spec.model.auto) && (has(self.spec.training.augmentation.intensity) ? self.spec.training.augmentation.intensity
            == 0.1 : oldSelf.spec.training.augmentation.intensity == 0.1)))) && (has(self.spec.training.foregroundFraction)
            == has(oldSelf.spec.training.foregroundFraction) && (!has(self.spec.training.foregroundFraction) || self.spec.training.foregroundFraction
            == oldSelf.spec.training.foregroundFraction)) && (has(self.spec.training.channelDropout) == has(oldSelf.spec.training.channelDropout)
            && (!has(self.spec.training.channelDropout) || self.spec.training.channelDropout == oldSelf.spec.training.channelDropout))
            && (has(self.spec.training.initialOutputs) == has(oldSelf.spec.training.initialOutputs) && (!has(self.spec.training.initialOutputs)
            || self.spec.training.initialOutputs == oldSelf.spec.training.initialOutputs)) && (has(self.spec.training.initialChannels)
            == has(oldSelf.spec.training.initialChannels) && (!has(self.spec.training.initialChannels) || self.spec.training.initialChannels
            == oldSelf.spec.training.initialChannels)) && (has(self.spec.training.initialTargets) == has(oldSelf.spec.training.initialTargets)
            && (!has(self.spec.training.initialTargets) || self.spec.training.initialTargets == oldSelf.spec.training.initialTargets))
            && (has(self.spec.training.warmupSteps) == has(oldSelf.spec.training.warmupSteps) && (!has(self.spec.training.warmupSteps)
            || self.spec.training.warmupSteps == oldSelf.spec.training.warmupSteps)) && (has(self.spec.training.largestComponent)
            == has(oldSelf.spec.training.largestComponent) && (!has(self.spec.training.largestComponent) || self.spec.training.largestComponent
            == oldSelf.spec.training.largestComponent)) && (has(self.spec.training.componentShare) == has(oldSelf.spec.training.componentShare)
            && (!has(self.spec.training.componentShare) || self.spec.training.componentShare == oldSelf.spec.training.componentShare))
            && (has(self.spec.training.updateRms) == has(oldSelf.spec.training.updateRms) && (!has(self.spec.training.updateRms)
            || self.spec.training.updateRms == oldSelf.spec.training.updateRms)) && (has(self.spec.training.fitWindows) ==
            has(oldSelf.spec.training.fitWindows) && (!has(self.spec.training.fitWindows) || self.spec.training.fitWindows
            == oldSelf.spec.training.fitWindows)) && (has(self.spec.training.predictionChecks) == has(oldSelf.spec.training.predictionChecks)
            && (!has(self.spec.training.predictionChecks) || self.spec.training.predictionChecks == oldSelf.spec.training.predictionChecks))
            && (has(self.spec.training.coarseProfile) == has(oldSelf.spec.training.coarseProfile) && (!has(self.spec.training.coarseProfile)
            || self.spec.training.coarseProfile == oldSelf.spec.training.coarseProfile)) && (has(self.spec.training.penalties)
            == has(oldSelf.spec.training.penalties) && (!has(self.spec.training.penalties) || self.spec.training.penalties
            == oldSelf.spec.training.penalties)) && (has(self.spec.training.imageSizeRange) == has(oldSelf.spec.training.imageSizeRange)
            && (!has(self.spec.training.imageSizeRange) || self.spec.training.imageSizeRange == oldSelf.spec.training.imageSizeRange))))
            && (has(self.spec.rounds) == has(oldSelf.spec.rounds) && (!has(self.spec.rounds) || (has(self.spec.rounds.count)
            == has(oldSelf.spec.rounds.count) && (!has(self.spec.rounds.count) || self.spec.rounds.count == oldSelf.spec.rounds.count))
            && (has(self.spec.rounds.patience) == has(oldSelf.spec.rounds.patience) && (!has(self.spec.rounds.patience) ||
            self.spec.rounds.patience == oldSelf.spec.rounds.patience)) && (has(self.spec.rounds.quorum) == has(oldSelf.spec.rounds.quorum)
            && (!has(self.spec.rounds.quorum) || self.spec.rounds.quorum == oldSelf.spec.rounds.quorum)) && (has(self.spec.rounds.minSites)
            == has(oldSelf.spec.rounds.minSites) && (!has(self.spec.rounds.minSites) || self.spec.rounds.minSites == oldSelf.spec.rounds.minSites))
            && (has(self.spec.rounds.deadline) == has(oldSelf.spec.rounds.deadline) ? !has(self.spec.rounds.deadline) || self.spec.rounds.deadline
            == oldSelf.spec.rounds.deadline : !has(self.spec.model.auto) && (has(self.spec.rounds.deadline) ? self.spec.rounds.deadline
            == "30m" : oldSelf.spec.rounds.deadline == "30m")) && (has(self.spec.rounds.grace) == has(oldSelf.spec.rounds.grace)
            && (!has(self.spec.rounds.grace) || self.spec.rounds.grace == oldSelf.spec.rounds.grace)))) && (has(self.spec.aggregation)
            == has(oldSelf.spec.aggregation) ? !has(self.spec.aggregation) || (has(self.spec.aggregation.algorithm) == has(oldSelf.spec.aggregation.algorithm)
            ? !has(self.spec.aggregation.algorithm) || self.spec.aggregation.algorithm == oldSelf.spec.aggregation.algorithm
            : (has(self.spec.aggregation.algorithm) ? !has(self.spec.model.auto) && self.spec.aggregation.algorithm == "FedAvg"
            : oldSelf.spec.aggregation.algorithm == "FedAvg")) && (has(self.spec.aggregation.secure) == has(oldSelf.spec.aggregation.secure)
            && (!has(self.spec.aggregation.secure) || self.spec.aggregation.secure == oldSelf.spec.aggregation.secure)) &&
            (has(self.spec.aggregation.weightExponent) == has(oldSelf.spec.aggregation.weightExponent) && (!has(self.spec.aggregation.weightExponent)
            || self.spec.aggregation.weightExponent == oldSelf.spec.aggregation.weightExponent)) && (has(self.spec.aggregation.serverLearningRate)
            == has(oldSelf.spec.aggregation.serverLearningRate) && (!has(self.spec.aggregation.serverLearningRate) || self.spec.aggregation.serverLearningRate
            == oldSelf.spec.aggregation.serverLearningRate)) && (has(self.spec.aggregation.beta1) == has(oldSelf.spec.aggregation.beta1)
            && (!has(self.spec.aggregation.beta1) || self.spec.aggregation.beta1 == oldSelf.spec.aggregation.beta1)) && (has(self.spec.aggregation.beta2)
            == has(oldSelf.spec.aggregation.beta2) && (!has(self.spec.aggregation.beta2) || self.spec.aggregation.beta2 ==
            oldSelf.spec.aggregation.beta2)) && (has(self.spec.aggregation.tau) == has(oldSelf.spec.aggregation.tau) && (!has(self.spec.aggregation.tau)
            || self.spec.aggregation.tau == oldSelf.spec.aggregation.tau)) && (has(self.spec.aggregation.serverMomentum) ==
            has(oldSelf.spec.aggregation.serverMomentum) && (!has(self.spec.aggregation.serverMomentum) || self.spec.aggregation.serverMomentum
            == oldSelf.spec.aggregation.serverMomentum)) && (has(self.spec.aggregation.serverSchedule) == has(oldSelf.spec.aggregation.serverSchedule)
            && (!has(self.spec.aggregation.serverSchedule) || self.spec.aggregation.serverSchedule == oldSelf.spec.aggregation.serverSchedule))
            && (has(self.spec.aggregation.byzantine) == has(oldSelf.spec.aggregation.byzantine) && (!has(self.spec.aggregation.byzantine)
            || self.spec.aggregation.byzantine == oldSelf.spec.aggregation.byzantine)) && (has(self.spec.aggregation.keep)
            == has(oldSelf.spec.aggregation.keep) && (!has(self.spec.aggregation.keep) || self.spec.aggregation.keep == oldSelf.spec.aggregation.keep))
            && (has(self.spec.aggregation.maxNorm) == has(oldSelf.spec.aggregation.maxNorm) && (!has(self.spec.aggregation.maxNorm)
            || self.spec.aggregation.maxNorm == oldSelf.spec.aggregation.maxNorm)) && (has(self.spec.aggregation.trim) ==
            has(oldSelf.spec.aggregation.trim) && (!has(self.spec.aggregation.trim) || self.spec.aggregation.trim == oldSelf.spec.aggregation.trim))
            : !has(self.spec.model.auto) && (has(self.spec.aggregation) ? (!has(self.spec.aggregation.algorithm) || self.spec.aggregation.algorithm
            == "FedAvg") && !has(self.spec.aggregation.secure) && !has(self.spec.aggregation.weightExponent) && !has(self.spec.aggregation.serverLearningRate)
            && !has(self.spec.aggregation.beta1) && !has(self.spec.aggregation.beta2) && !has(self.spec.aggregation.tau) &&
            !has(self.spec.aggregation.serverMomentum) && !has(self.spec.aggregation.serverSchedule) && !has(self.spec.aggregation.byzantine)
            && !has(self.spec.aggregation.keep) && !has(self.spec.aggregation.maxNorm) && !has(self.spec.aggregation.trim)
            : (!has(oldSelf.spec.aggregation.algorithm) || oldSelf.spec.aggregation.algorithm == "FedAvg") && !has(oldSelf.spec.aggregation.secure)
            && !has(oldSelf.spec.aggregation.weightExponent) && !has(oldSelf.spec.aggregation.serverLearningRate) && !has(oldSelf.spec.aggregation.beta1)
            && !has(oldSelf.spec.aggregation.beta2) && !has(oldSelf.spec.aggregation.tau) && !has(oldSelf.spec.aggregation.serverMomentum)
            && !has(oldSelf.spec.aggregation.serverSchedule) && !has(oldSelf.spec.aggregation.byzantine) && !has(oldSelf.spec.aggregation.keep)
            && !has(oldSelf.spec.aggregation.maxNorm) && !has(oldSelf.spec.aggregation.trim))) && (has(self.spec.privacy)
            == has(oldSelf.spec.privacy) && (!has(self.spec.privacy) || self.spec.privacy == oldSelf.spec.privacy)) && (has(self.spec.evaluation)
            == has(oldSelf.spec.evaluation) && (!has(self.spec.evaluation) || (has(self.spec.evaluation.every) == has(oldSelf.spec.evaluation.every)
            ? !has(self.spec.evaluation.every) || self.spec.evaluation.every == oldSelf.spec.evaluation.every : !has(self.spec.model.auto)
            && (has(self.spec.evaluation.every) ? self.spec.evaluation.every == 1 : oldSelf.spec.evaluation.every == 1)) &&
            (has(self.spec.evaluation.metric) == has(oldSelf.spec.evaluation.metric) ? !has(self.spec.evaluation.metric) ||
            self.spec.evaluation.metric == oldSelf.spec.evaluation.metric : !has(self.spec.model.auto) && (has(self.spec.evaluation.metric)
            ? self.spec.evaluation.metric == "" : oldSelf.spec.evaluation.metric == "")) && (has(self.spec.evaluation.direction)
            == has(oldSelf.spec.evaluation.direction) ? !has(self.spec.evaluation.direction) || self.spec.evaluation.direction
            == oldSelf.spec.evaluation.direction : !has(self.spec.model.auto) && (has(self.spec.evaluation.direction) ? self.spec.evaluation.direction
            == "maximize" : oldSelf.spec.evaluation.direction == "maximize")) && (has(self.spec.evaluation.maxMetrics) ==
            has(oldSelf.spec.evaluation.maxMetrics) && (!has(self.spec.evaluation.maxMetrics) || self.spec.evaluation.maxMetrics
            == oldSelf.spec.evaluation.maxMetrics)) && (has(self.spec.evaluation.externalSites) == has(oldSelf.spec.evaluation.externalSites)
            && (!has(self.spec.evaluation.externalSites) || self.spec.evaluation.externalSites == oldSelf.spec.evaluation.externalSites))
            && (has(self.spec.evaluation.trainAlone) == has(oldSelf.spec.evaluation.trainAlone) && (!has(self.spec.evaluation.trainAlone)
            || self.spec.evaluation.trainAlone == oldSelf.spec.evaluation.trainAlone)) && (has(self.spec.evaluation.surfaceTolerance)
            == has(oldSelf.spec.evaluation.surfaceTolerance) && (!has(self.spec.evaluation.surfaceTolerance) || self.spec.evaluation.surfaceTolerance
            == oldSelf.spec.evaluation.surfaceTolerance)) && (has(self.spec.evaluation.noise) == has(oldSelf.spec.evaluation.noise)
            && (!has(self.spec.evaluation.noise) || (has(self.spec.evaluation.noise.epsilon) == has(oldSelf.spec.evaluation.noise.epsilon)
            && (!has(self.spec.evaluation.noise.epsilon) || self.spec.evaluation.noise.epsilon == oldSelf.spec.evaluation.noise.epsilon))
            && (has(self.spec.evaluation.noise.delta) == has(oldSelf.spec.evaluation.noise.delta) ? !has(self.spec.evaluation.noise.delta)
            || self.spec.evaluation.noise.delta == oldSelf.spec.evaluation.noise.delta : !has(self.spec.model.auto) && (has(self.spec.evaluation.noise.delta)
            ? self.spec.evaluation.noise.delta == 1e-05 : oldSelf.spec.evaluation.noise.delta == 1e-05)))) && (has(self.spec.evaluation.subgroups)
            == has(oldSelf.spec.evaluation.subgroups) && (!has(self.spec.evaluation.subgroups) || self.spec.evaluation.subgroups
            == oldSelf.spec.evaluation.subgroups)) && (has(self.spec.evaluation.sampleFraction) == has(oldSelf.spec.evaluation.sampleFraction)
            && (!has(self.spec.evaluation.sampleFraction) || self.spec.evaluation.sampleFraction == oldSelf.spec.evaluation.sampleFraction))
            && (has(self.spec.evaluation.labelCheckCases) == has(oldSelf.spec.evaluation.labelCheckCases) && (!has(self.spec.evaluation.labelCheckCases)
            || self.spec.evaluation.labelCheckCases == oldSelf.spec.evaluation.labelCheckCases)) && (has(self.spec.evaluation.early)
            == has(oldSelf.spec.evaluation.early) && (!has(self.spec.evaluation.early) || self.spec.evaluation.early == oldSelf.spec.evaluation.early))))
            && (has(self.spec.transport) == has(oldSelf.spec.transport) && (!has(self.spec.transport) || (has(self.spec.transport.encoding)
            == has(oldSelf.spec.transport.encoding) ? !has(self.spec.transport.encoding) || self.spec.transport.encoding ==
            oldSelf.spec.transport.encoding : (has(self.spec.transport.encoding) ? self.spec.transport.encoding == "fp32"
            : oldSelf.spec.transport.encoding == "fp32")) && (has(self.spec.transport.compression) == has(oldSelf.spec.transport.compression)
            && (!has(self.spec.transport.compression) || self.spec.transport.compression == oldSelf.spec.transport.compression))))
            && (has(self.spec.tracking) == has(oldSelf.spec.tracking) && (!has(self.spec.tracking) || self.spec.tracking ==
            oldSelf.spec.tracking)) && (has(self.spec.resources) == has(oldSelf.spec.resources) && (!has(self.spec.resources)
            || (has(self.spec.resources.gpu) == has(oldSelf.spec.resources.gpu) && (!has(self.spec.resources.gpu) || true
            && (has(self.spec.resources.gpu.count) == has(oldSelf.spec.resources.gpu.count) && (!has(self.spec.resources.gpu.count)
            || self.spec.resources.gpu.count == oldSelf.spec.resources.gpu.count)) && (has(self.spec.resources.gpu.upTo) ==
            has(oldSelf.spec.resources.gpu.upTo) && (!has(self.spec.resources.gpu.upTo) || self.spec.resources.gpu.upTo ==
            oldSelf.spec.resources.gpu.upTo)))) && (has(self.spec.resources.cpu) == has(oldSelf.spec.resources.cpu) && (!has(self.spec.resources.cpu)
            || self.spec.resources.cpu == oldSelf.spec.resources.cpu)) && (has(self.spec.resources.memory) == has(oldSelf.spec.resources.memory)
            && (!has(self.spec.resources.memory) || self.spec.resources.memory == oldSelf.spec.resources.memory)))) && (has(self.spec.podTemplate)
            == has(oldSelf.spec.podTemplate) && (!has(self.spec.podTemplate) || self.spec.podTemplate == oldSelf.spec.podTemplate))
            && (has(self.spec.image) == has(oldSelf.spec.image) && (!has(self.spec.image) || self.spec.image == oldSelf.spec.image))
            && (has(self.spec.backoffLimit) == has(oldSelf.spec.backoffLimit) && (!has(self.spec.backoffLimit) || self.spec.backoffLimit
            == oldSelf.spec.backoffLimit)) && (has(self.spec.waitForRepair) == has(oldSelf.spec.waitForRepair) && (!has(self.spec.waitForRepair)
            || self.spec.waitForRepair == oldSelf.spec.waitForRepair)))'
          message: spec is immutable once the job's plan is made, except suspend, activeDeadlineSeconds, ttlSecondsAfterFinished;
            create another job instead
