# Other words for the topic of each section, by page and anchor. The search counts them like the heading's words.
# List a term only where the section answers whoever searches for it, even if the answer is no.

README.md:
  glossary: terminology, definition, meaning, abbreviations, collaborator, worker, party
  cite-fedward: citation, BibTeX, reference in a publication, DOI

tutorials/first-model.md:
  top: >-
    getting started, quickstart, beginner, basic example, hello world, demo, how to use, 2D segmentation, step by step,
    example, tutorial
  create-example-data: sample dataset, toy data, synthetic data
  read-the-report: interpret results, understand output

tutorials/own-scans.md:
  top: start training, run locally, single machine, command, my own data

tutorials/own-script.md:
  top: centralized to federated, adapt existing code, port, existing PyTorch script

tutorials/submit-a-job.md:
  top: launch
  5-follow-the-training: job status, progress
  6-download-the-model: retrieve results, get the model from the server

tutorials/tutorial-cluster.md:
  top: Kubernetes quickstart, minikube, proof of concept, POC, local cluster

explanation/architecture.md:
  top: cross-silo, horizontal federated learning, overview, concept, introduction
  a-round-of-training: workflow, client receives global model, send weights or gradients, weight difference
  the-hub-and-the-sites: components, design, communication protocol, gRPC, topology, architecture, server, clients
  when-a-hospital-disconnects-or-drops-out: >-
    client dropout, client fails, client crashes, client dies, offline, reconnect, rejoin, unstable connection, fault
    tolerance, server restart, server crash, client closed, client stopped, connection lost, idle
    connection, recover, server state
  quorum-and-deadline: >-
    slow clients, wait for all clients, round timeout, partial participation, join late, join during training, optional
    client, one client not approved, minimum number of clients, stragglers
  aggregation-strategies-fedavg-and-others: >-
    federated algorithms, averaging, FedOpt, FedNova, FedAdagrad, SCAFFOLD, server optimizer, server learning rate, step
    size, custom aggregator, Byzantine robust aggregation, weighted average, stepsize
  when-an-update-is-faulty: outlier client, anomaly detection, diverging updates
  run-multiple-jobs-the-queue: concurrent jobs, parallel experiments, simultaneous tasks, scheduling, priority

explanation/limits.md:
  no-clinical-use: FDA, CE mark, MDR, certified, medical device, regulatory, production
  commercial-use-the-apache-license-and-the-weights-licences: licensing, company, open source, copyright, terms of use
  accuracy-and-alternatives: versus other frameworks, comparison, difference from Flower, NVFlare or OpenFL
  features-that-fedward-lacks: >-
    model zoo, download pretrained model, trained weights, nnU-Net weights, web interface, UI, frontend, labeling tool,
    create ground truth, DeepEdit, scribbles, prompts, SAM, napari, client in Docker, Singularity, Apptainer, Podman,
    supercomputer, object detection, bounding box, landmark, keypoint, tabular, XGBoost, scikit-learn, logistic
    regression, NLP, LLM, time series, video, whole slide image, WSI, pathology, histology, YOLO, graph neural network,
    GNN, reinforcement learning, recommender, registration, GAN, diffusion, generative, synthesis, denoising,
    super-resolution, reconstruction, panoptic, separate touching objects, N4, bias correction, skull stripping, vendor,
    domain adaptation, combine models, ensembling folds, average predictions, majority voting, low resolution cascade,
    AutoML, tuning, grid search, find best configuration, merge multiple models, async, FedBuff, swarm, cyclic, P2P,
    blockchain, homomorphic encryption, heterogeneous models, knowledge distillation, clustered, federated statistics,
    query, histogram, forget, GUI, HPC, federated analytics, image-to-image translation
  untested-platforms: cloud, AWS, Azure, GCP, operating system

explanation/privacy.md:
  which-data-are-sent-to-the-server: what is shared, raw data leaves, transmitted, server access to client data
  can-a-patient-be-identified: re-identification, anonymous, privacy risk, reconstruct images
  three-protections: privacy-preserving techniques, privacy mechanisms, methods
  gdpr-hipaa-and-the-impact-assessment-dpia: compliance, legal, data protection

explanation/threat-model.md:
  top: security, secure, vulnerabilities, attacks
  a-malicious-hub: malicious server
  encrypt-the-storage-yourself: encryption at rest
  malicious-code-in-a-trainer: sandbox, untrusted code, remote code execution
  a-malicious-hospital-poisoning-and-backdoors: malicious client, adversarial, label flipping, defense
  small-groups-mincases: small sample size, privacy leakage
  authentication-and-encryption-in-transit-tls: >-
    authenticate clients, mTLS, mutual TLS, SSL, HTTPS, secure connection, encrypted communication, disable TLS,
    insecure mode
  tested-attacks-gradient-inversion-and-others: deep leakage, model inversion

how-to/installation.md:
  top: setup, pip install, installation error, requirements, Python version, Ubuntu, Linux, virtual environment
  command-not-found-or-a-package-is-missing: no module named, ImportError, cannot import, not recognized
  install-with-conda-or-in-google-colab: Anaconda, Miniconda, Kaggle
  install-for-the-cpu-only-without-cuda: without GPU, lightweight install, install size
  install-with-make: dependency conflict, compatible versions, PyTorch version, pinned versions
  windows-and-macos-support: MacBook, Apple silicon, M1, M2, M3, MPS, Metal, WSL2, works on Windows, Mac
  arm-machines-such-as-nvidia-jetson-or-raspberry-pi: aarch64, edge device, embedded, IoT
  work-offline-with-downloaded-weights: no internet, download fails, local weights, download weights manually

how-to/data.md:
  top: >-
    own data, custom dataset, folder structure, data preparation, input format, organize files, my own dataset, private
    dataset, new dataset, train on my data
  check-a-dataset: >-
    verify dataset integrity, validate data, sanity check, visualize data, corrupt files, no cases found, error for a
    specific file
  images-of-different-sizes-or-resolutions: >-
    variable shape, varying dimensions, different number of slices, slice thickness, anisotropic, non-square
  how-much-data-do-i-need: small dataset, few samples, minimum number of images, limited data, number of patients
  use-an-nnu-net-decathlon-or-brats-dataset: dataset conversion, convert dataset, MSD, BIDS, public dataset
  declare-ct-or-multiple-modalities: >-
    multimodal, multi-modality, multi-channel input, PET/CT, multi-sequence MRI, channel names, additional input, CBCT,
    file naming, 0000 suffix
  patients: >-
    several scans per patient, longitudinal, group by subject, patient-level split, multiple timepoints, visits,
    follow-up
  train-validation-and-test-split: >-
    split ratio, percentage, fraction, 80/20, train on all data, without validation, stratified, holdout
  use-your-own-split: >-
    custom split, manual split, specify validation set, fixed validation cases, predefined split, split myself

how-to/labels.md:
  top: ground truth, annotations, mask format
  name-the-labels: >-
    multi-class segmentation,
    multiple classes, multi-organ, label values, consecutive labels, unexpected label, RGB mask, color mask, 255, number
    of classes, background label, one-hot mask, non-consecutive, continuous label values
  hospitals-use-different-label-values: remap labels, label mapping, inconsistent label ids
  multi-label-segmentation-overlapping-regions: >-
    region-based training, nested labels, hierarchical labels, labels in separate files or channels, sigmoid, labels in
    different channels
  include-negative-samples-healthy-scans-without-a-mask: empty labels, only background, no foreground, no tumor
  partial-labels-a-hospital-has-not-drawn-a-structure: >-
    missing classes, partially labeled, incomplete annotation, different labels per client, combine datasets, absent
    label, absence of a class, missing regions, missing annotations
  ignore-a-part-of-a-scan: ignore label, ignore index, masked loss, unlabeled region, exclude from loss
  sparse-annotation-only-some-slices-are-drawn: partially annotated volume, weak labels, unlabeled slices
  missing-sequences-or-modalities: missing channel, fewer modalities, inference with one modality, modality dropout
  import-coco-labelme-cvat-or-qupath-annotations: polygons to masks, JSON annotations, GeoJSON

how-to/dicom.md:
  top: dcm files, convert DICOM to NIfTI, DICOM input, DICOM folder, load DICOM
  select-series: filter by DICOM tags, multiple series, contrast phase, duplicate slices
  convert-rtstruct-and-dicom-seg-to-masks: read RT Struct, contours, radiotherapy labels
  gantry-tilt-pet-suv-and-ultrasound: inconsistent slice increment, non-uniform slice spacing, missing slices
  de-identification-pseudonymized-not-anonymized: anonymization, remove PHI, defacing
  download-from-a-pacs-dicomweb: connect Orthanc, XNAT, dcm4chee, WADO

how-to/train.md:
  estimate-and-shorten-the-training-time: >-
    duration, epoch time, estimated time, ETA, faster training, accelerate, reduce training time, number of workers,
    threads, CPU cores, shared memory, shm, bus error, data loading, cache, slow epochs, takes too long, training
    performance, throughput, how long does it take, speed up slow training
  where-the-global-model-is-saved: >-
    save aggregated model, output folder, output files, results directory, final weights, get trained model, pth, find
    trained weights, model file, checkpoint frequency, interval, last epoch, every round, access client weights, local
    model, individual updates, how the server stores client weights, best or latest checkpoint
  see-and-change-the-hyperparameters: >-
    view selected parameters, default settings, modify configuration, config, edit plans, override
  learning-rate-optimizer-and-loss: >-
    loss function, lr scheduler, decay, Adam, SGD, cross-entropy, focal loss, Tversky, boundary loss, weight decay,
    custom loss
  oversample-small-regions: >-
    imbalanced labels, weighted loss, sampling strategy, rare class, sample weights, patch sampling, class weights,
    multi-class segmentation
  batch-size-patch-size-and-spacing: >-
    crop size, ROI size, input size, target spacing, voxel size, resolution, scan smaller than the patch, few slices
  length-of-training-number-of-rounds-epochs-and-steps: max epochs, iterations, local epochs, fewer epochs
  early-stopping: stop criterion, plateau, converged
  network-architecture-2d-or-3d: >-
    change model, backbone, transformer, Swin, U-Net, residual encoder, depth, layers, filters, 2.5D, 2D segmentation,
    3D segmentation
  disable-mirroring-or-data-augmentation: >-
    custom augmentation, transforms, flip, rotation, elastic deformation, left and right, laterality, symmetry, resize,
    brightness, contrast, intensity, chirality
  select-or-merge-labels-to-segment-only-some-organs: subset of classes, single class, combine classes, drop label
  random-seed-and-reproducible-results: deterministic, reproducibility, reproduce, results differ between runs
  resume-from-a-checkpoint-or-continue-training: >-
    interrupted, restart training, more epochs, extend training, re-train, longer, training completed
  fine-tune-a-pretrained-model-or-continue-training-on-new-data: >-
    finetuning, transfer learning, retrain, warm start, incremental learning, continual learning, add a new class
  start-from-an-initial-model-that-was-trained-elsewhere: >-
    load pretrained weights, initialize global model, initial parameters, existing checkpoint
  correct-predictions-and-train-again-active-learning: pseudo-labels, human in the loop, refine masks
  train-on-a-gpu-or-the-cpu: >-
    choose GPU, specify device, GPU id, without GPU, mixed precision, AMP, fp16, half precision, multi-GPU, two GPUs,
    data parallel, multiple GPUs
  cuda-out-of-memory: OOM, VRAM, GPU memory usage, reduce memory, memory requirement, smaller or larger GPU
  write-a-job-file: YAML configuration
  train-from-python-or-a-jupyter-notebook: programmatically, script instead of command line, ipynb

how-to/screening.md:
  top: rare disease, low prevalence, mostly normal scans, control group
  read-the-dice-of-the-ill-and-the-false-positive-rate: false alarms, positive cases only
  say-which-scans-are-positive: minimum lesion size

how-to/classification.md:
  top: image classification, binary, multi-class, diagnosis, X-ray, classification instead of segmentation
  label-the-scans-in-a-csv-table: Excel, spreadsheet, match files to labels
  classify-patients-from-tiles-cells-or-slices: patient-level, slide-level, patches, histopathology, aggregate predictions
  choose-the-positive-class-and-the-threshold: cutoff, operating point, decision threshold
  class-imbalance: imbalanced classes, unbalanced dataset, minority class, weighted sampler
  read-the-confusion-matrix: precision, recall, F1, per-class accuracy
  classify-3d-volumes: 3D classification, CT classification, MRI classification

how-to/training-programs.md:
  top: >-
    custom model, own network, own architecture, custom trainer, custom training loop, PyTorch, own model, ResNet, VGG,
    CIFAR, MNIST
  read-the-hospitals-cases: custom data loader, dataset class, load local data on client, custom preprocessing
  use-scans-without-labels: unlabeled data, self-supervised, unsupervised, semi-supervised, autoencoder
  a-task-is-one-round: current round number, keep client state between rounds, stateful client, config to clients
  what-is-exchanged: state dict, buffers, running statistics, send extra data, dtype, gradients
  load-the-final-model: >-
    load state dict, missing keys, load checkpoint, safetensors, inference with own model, load trained model
  report-custom-metrics: add a new metric, aggregate metrics, performance indicators, F1 score, metrics are empty
  debug-a-script: >-
    breakpoint, debugger, traceback, PyCharm, VS Code, exception in client, client crashes, training code fails
  include-config-files-and-modules: command line arguments, import own modules, extra files
  multi-gpu-training-ddp: distributed data parallel, NCCL, DataParallel
  use-lightning-transformers-monai-or-nnu-net: optimizer state between rounds, learning rate scheduler
  use-tensorflow-keras-or-jax: other frameworks, scikit-learn, NumPy model
  add-dp-sgd-with-opacus: privacy engine, per-sample gradients
  migrate-from-flower-or-nvidia-flare: NVFlare, client id, client name, server-side evaluation

how-to/cluster-job.md:
  top: >-
    real-world deployment, multiple machines, different computers, multiple devices, remote clients, distributed setup,
    production, multi-party, two machines, deploy
  select-the-sites: >-
    choose specific clients, list connected clients, client status, maximum number of clients, scalability, scale,
    client selection, client sampling, fraction, subset of clients, random, drop or exclude clients
  pause-stop-or-cancel-a-running-job: abort, kill, terminate, delete job, delete task, shut down, suspend, delete model
  add-dependencies-with-a-custom-docker-image: >-
    install extra packages, requirements.txt, third-party library, Dockerfile, container, weights in the image
  large-models-and-low-bandwidth: message size limit, 2 GB, max message length, slow network, slow upload, big model
  measure-the-communication-cost: network traffic, overhead, bytes sent, model size
  compress-the-updates-quantization: compression, reduce communication
  freeze-layers-or-train-lora-adapters: >-
    freeze weights, frozen encoder, PEFT, aggregate only some layers, partial model, not updated, fine-tune only some
    layers, part of the model weights

how-to/evaluation.md:
  score-a-held-out-test-set: test the global model, testing, test accuracy
  validate-at-an-external-site: >-
    centralized evaluation, server-side evaluation, cross-site validation, evaluation-only client, unseen hospital
  evaluate-a-trained-model-calculate-dice-on-a-new-dataset: >-
    compute metrics, evaluate predictions against ground truth, evaluation only, validation only, inference with
    evaluation
  is-the-federated-model-better-than-a-local-one: global model versus local model, benefit
  score-subgroups-fairness: bias, demographics, stratified results
  scores-of-single-cases: per-case Dice, per-patient, per-image, worst cases
  get-the-predictions-for-the-validation-cases: save validation outputs, which cases are in the validation set
  choose-the-metric-that-selects-the-best-model: model selection, key metric
  read-and-share-the-report: interpret results, per-class Dice, per-client metrics, summary
  plot-the-learning-curves-loss-and-accuracy: visualize training progress, history, graph, loss curve, monitor training
  export-the-scores-as-csv: save metrics to a file, Excel
  logging-to-tensorboard-and-mlflow: experiment tracking

how-to/compare.md:
  compare-federated-centralized-and-local-training: baseline, federated versus centralized, pooled
  simulate-hospitals: simulation, simulator, virtual clients, split dataset among clients, partition
  non-iid-partitions-dirichlet: heterogeneous data, label skew, data distribution, unbalanced clients
  compare-fedavg-fedprox-and-other-settings: proximal term, mu, ablation, multiple seeds
  personalized-models-fedbn: personalization, personalized federated learning, local layers, FedPer
  cross-validation-k-fold-or-leave-one-site-out: five-fold, 5-fold, number of folds, leave one out
  repeat-the-papers-experiment: reproduce the paper, BraTS example

how-to/poor-score.md:
  top: bad results, poor performance, improve accuracy, low score
  dice-is-zero-or-low-everywhere: >-
    loss not decreasing, not converging, not learning, accuracy does not improve, stays constant, overfitting,
    underfitting, fluctuating, sudden drop, unstable training, stagnates, accuracy stuck, same accuracy every round,
    does not change, FedAvg does not converge, loss increases, collapses
  the-loss-is-nan: inf, infinite loss, exploding gradients, diverges, NaN weights
  one-hospital-scores-much-lower: one client performs worse
  a-small-structure-is-missed: small lesions, tiny objects, thin vessels, false negatives, one class has zero Dice
  the-masks-have-small-false-positives: oversegmentation, islands, spurious, artifacts, remove small components
  a-classifier-has-a-low-auc-or-accuracy: always predicts the same class, random guessing
  the-model-does-not-generalize-to-new-scans: >-
    good validation but bad test, inference worse than validation, different scanner, overfitting, poor on real data
  find-wrong-labels: noisy labels, mislabeled, annotation errors, label quality
  exclude-a-case: skip a file, remove a sample, bad case

how-to/predict.md:
  top: run inference, apply trained model, segment new images, single image, unseen data
  check-the-results-and-their-uncertainty: confidence score, quality control, visualize predictions, overlay
  save-probabilities: softmax output, probability map, logits, soft prediction, segmentation threshold
  measure-volumes: >-
    compute volume, calculate organ volume, lesion size, volumetry, statistics, area, 3D printing, 3D model, rendering,
    STL, OBJ
  get-a-mask-for-each-overlapping-structure: separate file per class, binary masks
  explain-a-classifier-with-heat-maps: >-
    saliency,
    Grad-CAM, GradCAM, CAM, explainability, interpretability, attention, activation map
  the-predicted-mask-looks-black: output all black, cannot see segmentation, output label values
  the-prediction-is-empty: >-
    all zeros, blank output, no segmentation, only background, no labels, predicts nothing, inference result
  the-mask-looks-flipped-or-shifted-in-a-viewer: >-
    rotated, misaligned output, wrong orientation, output size differs from input, original spacing
  segment-dicom-files-and-write-dicom-seg-or-rtstruct: >-
    export RT Struct, DICOM output, inference on dcm files, send results to a PACS
  predict-many-scans: multiple images, whole folder, bulk, batch inference
  predict-scans-that-arrive-one-by-one: serve, serving, REST API, TorchServe, Triton, real time, online inference
  speed-up-slow-inference: faster prediction, inference time, latency, disable TTA
  run-inference-on-the-cpu: predict without GPU
  out-of-memory-during-inference: prediction killed, RAM, OOM, large volume, lack of memory
  predict-from-python: inference API, in a script
  share-or-deploy-the-model-without-fedward: >-
    export model, TorchScript, JIT, MONAI Label, standalone, move model to another computer, package, save as
    TorchScript
  export-to-onnx: TensorRT, OpenVINO, C++

how-to/symptoms.md:
  top: FAQ, common problems, error, does not work, help, fails, cannot train
  training-does-not-start-or-a-job-stays-pending: >-
    job not starting, waiting for clients, queued, nothing happens, job does not run, client not starting
  a-site-cannot-connect-to-the-hub: >-
    connection refused, connection failed, connection reset, gRPC unavailable, unreachable, DNS, cannot resolve
    hostname, connection timeout, socket closed, client, server
  ssl-or-tls-handshake-error: certificate verify failed, x509, self-signed certificate, unknown authority
  training-hangs-or-a-round-is-stuck: freezes, frozen, stalls, deadlock, no progress, waits forever
  training-is-too-slow-or-gpu-utilization-is-low: GPU usage, GPU idle, CPU bottleneck
  the-gpu-is-not-found-or-not-used: >-
    CUDA not available, no GPU detected, Torch not compiled with CUDA, runs on CPU instead, CUDA error, GPU in Docker,
    GPU in container, nvidia-smi, GPU training fails
  a-trainer-is-killed-oomkilled-or-evicted: >-
    process killed, out of RAM, memory leak, high memory usage, exit code 137, MemoryError, workers died
  permission-denied-or-no-cases-are-found: file not found, dataset not found, cannot read data
  the-disk-is-full-no-space-left-on-device: disk usage, storage, clean up
  read-the-logs: log file, logging, client output, verbose

tutorials/hospital-first-job.md:
  top: join as a hospital, set up a client, install a node, onboarding, startup kit, prerequisites, system requirements
  3-give-the-cluster-the-scans: >-
    mount data, data path on the client, PVC, persistent volume, NFS, storage, how clients load their data
  5-install-the-site: Helm install fails
  6-check-the-site: verify installation

how-to/hospital-admin.md:
  add-rules-to-the-policy: >-
    restrict what may run, allowed images, resource limits, CPU and memory limits, access control
  add-a-dataset: multiple datasets on one node, register dataset
  train-only-at-night: schedule, working hours
  firewall-which-ports-to-open: NAT, VPN, inbound, outbound, hospital network, public IP
  connect-through-an-http-proxy: corporate proxy

how-to/one-server.md:
  top: single machine client, workstation, virtual machine, VM, bare metal

how-to/gpus.md:
  supported-gpus-and-drivers: >-
    CUDA version, which GPU, RTX, A100, H100, AMD, ROCm, compute capability, no kernel image, hardware, hardware
    requirements
  choose-the-nodes: node selector, affinity, taints, tolerations
  openshift-quotas-and-shared-clusters: security context, non-root, Istio, sidecar, run as root, runAsNonRoot

how-to/operate-a-site.md:
  storage: preprocessed data, cache size, disk space
  use-a-model-at-the-hospital: client gets the final model, download global model on client

tutorials/hub-first-hospital.md:
  top: install a hub, set up the server, deploy the aggregator, Helm chart, cloud
  1-build-the-images: Docker build, container registry

how-to/hub-admin.md:
  network-the-address-and-port-of-the-server: >-
    server IP, hostname, change port, domain name, expose, public address, NAT, port forwarding
  use-a-nodeport-or-an-ingress-controller: reverse proxy, nginx, Traefik
  researchers: >-
    users, accounts, login, password, roles, permissions, RBAC, authorization, SSO, OIDC, Keycloak, LDAP, multi-factor
    authentication, MFA, multi-user, auth, identity provider, IdP, OAuth
  share-a-hub-between-teams: multi-tenancy, multiple projects, several federations, two servers
  hardware-and-sizing: server requirements, server memory, server RAM, server GPU
  install-offline: air-gapped, no internet, offline deployment, Docker images
  uninstall: remove, delete everything

how-to/operate-a-hub.md:
  add-a-hospital: >-
    new client, register, invite, enroll, provision, onboard, client certificate, party, organization, collaborator,
    participant, join, private key
  remove-a-hospital: revoke, ban, delete client, delete an organization, party, collaborator, participant
  if-a-sites-key-or-token-was-stolen: reset API key, new token, rotate credentials
  renew-certificates: certificate expired, expiry, validity, create a client certificate, generate certificates
  use-your-own-ca: custom certificates, OpenSSL, PKI, certificate provider

how-to/monitoring.md:
  top: dashboard, status of server and clients, resource usage, observability
  get-alerts-by-e-mail: notifications, email

how-to/upgrading.md:
  top: update to a new version, migration
  run-different-versions: version mismatch, backward compatibility, client and server versions
  roll-back: downgrade, old version, previous release

how-to/approving.md:
  review-approve-and-decline-jobs: approval, reject, control which code or algorithm runs, code review
  a-patient-withdraws-consent: right to be forgotten, remove a patient

reference/privacy-methods.md:
  top: central DP, local DP, LDP, server-side noise
  train-with-differential-privacy-dp-sgd: DP, add noise, gradient clipping, max grad norm, noise multiplier
  batch-normalization-batchnorm-under-differential-privacy: unsupported layers, ResNet with differential privacy
  choose-epsilon-and-delta: >-
    eps, calculate epsilon, meaning of epsilon, large epsilon, target epsilon, infinite, same epsilon
  privacy-budget: accountant, accounting, composition, RDP, spent epsilon
  secure-aggregation: >-
    SecAgg, SMPC, MPC, multi-party computation, secret sharing, masking, encrypt weights, dropout, encrypted parameters,
    decrypt
  shared-noise: distributed DP
  filters-clipping-sparsification-and-noise: >-
    top-k, SVT, client-level DP, Gaussian noise on weights, clipping without noise

reference/data-sets.md:
  describe-any-layout: file names, naming convention, BIDS, subfolders
  fields-of-datasetjson: create dataset.json, generate dataset.json
  file-formats-nifti-nrrd-png-and-others: >-
    supported formats, file types, nii, mha, JPEG, TIFF, RGB, RGBA, grayscale, 16-bit, npy, npz, NumPy, mat, 4D
  orientation-and-voxel-spacing: affine, direction cosines, orthonormal, RAS, LPS, axis order, header, reorient
  sequences-on-different-grids: modalities with different shapes, co-registration, align channels
  size-limits: maximum number of classes, maximum image size

reference/methods.md:
  top: training details, implementation details
  automatic-configuration-compared-with-nnu-net: dataset fingerprint, experiment planning, self-configuring
  preprocessing-resampling-and-normalization: >-
    intensity normalization, z-score, HU window, window level, clipping, cropping, interpolation, padding
  network-architectures-2d-and-3d-u-nets: number of parameters, model size, deep supervision, instance normalization
  loss-function-and-optimizer: negative loss, Dice loss, default loss
  steps-and-weights-of-unequal-sites: client weighting, aggregation weights, different dataset sizes, more clients
  sliding-window-and-test-time-augmentation-tta: patch overlap, stride, tiling, stitching
  post-processing-largest-connected-component: postprocessing, fill holes
  metrics-dice-hausdorff-distance-hd95-and-surface-dice: >-
    how Dice is calculated, DSC, IoU, Jaccard, NSD, Dice of empty masks, NaN Dice, evaluation metrics, absent regions,
    empty ground truth, Dice of empty classes
  sensitivity-precision-volume-error-and-lesions: recall, lesion-wise metrics
  how-scores-are-averaged: mean Dice, weighted metrics, global metric
  confidence-intervals: standard deviation, error bars, bootstrap
  significance-of-a-difference-between-models: p-value, statistical test

reference/troubleshooting.md:
  unschedulable: pod pending, FailedScheduling
  volumepending: PVC pending, unbound claim, no persistent volumes available
  volumenotmounted: ContainerCreating, FailedMount
  imagepullfailed: ImagePullBackOff, ErrImagePull, private registry
  crashloop: CrashLoopBackOff, pod restarts
  notcreated: pod not created
  affinemismatch: >-
    image and label mismatch, geometry, shape mismatch, spacing mismatch, origin mismatch, direction mismatch, image and
    mask differ in size
  memorylimittoolow: RAM for large images
  wrongshape: size mismatch of parameters

reference/benchmarks.md:
  accuracy-with-differential-privacy: DP-SGD lower accuracy, utility, trade-off, different epsilon
