# Datasets that the hospital provides, and the rules for training on them.
# Apply with: helm upgrade --install fedward-site charts/fedward-site -n fedward -f north.yaml -f data.yaml
# `kubectl explain sitepolicy.spec` describes all fields.
# imageRegistry: registry.hospital.example/fedward      # where you pushed the images
policy:
  datasets:
    - name: brats
      format: brats2023             # leave this out for other layouts
      volume: {persistentVolumeClaim: {claimName: brats-scans}}
      # The hub receives typical sizes, intensities and the names of labels, before you approve any job. These
      # counts are exact. Jobs with model.auto wait for them. With `share: name`, the hub receives only the name.
      share: statistics
      # namespaces: [research]      # whose jobs at the hub may use it; all if left out
      # until: "2027-12-31"         # the last day of your agreement
  privacy:
    # Models and scores leave without noise, so you rely on their recipients not to work out facts about single
    # patients. For noise instead, see docs/how-to/hospital-admin.md#set-a-privacy-budget.
    exactResults: true
  retentionDays: 90                 # a job's copies of scans and names are erased this long after it
  gpus: {resource: nvidia.com/gpu, count: 1}
  # Reserved for each trainer, unless its job requests less. This fits a machine of 4 cores and 16 GiB.
  limits: {cpu: "3", memory: 12Gi}
  # nodeSelector: {pool: research}  # the nodes of trainers and inspections
