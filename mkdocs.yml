site_name: Fedward
site_description: Train one medical-imaging model across many hospitals without moving a scan.
# The workflow that publishes the site sets both addresses.
site_url: !ENV MANUAL_URL
repo_url: !ENV REPOSITORY_URL
theme:
  name: material
  font: false
  logo: pictures/logo.svg
  favicon: pictures/logo.svg
  palette: {primary: custom, accent: custom}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.path
    - navigation.sections
    - navigation.tabs
    - navigation.tabs.sticky
    - navigation.top
    - navigation.tracking
    - toc.follow
extra_css: [reference/tables.css, colours.css]
strict: true
validation:
  anchors: warn
markdown_extensions:
  - admonition
  - md_in_html
  - tables
  - toc: {permalink: true}
  - pymdownx.superfences
plugins:
  - search:
      # Words also end at dots and capitals, so that "patience" finds `rounds.patience`. "GPUs" stays whole.
      separator: '[\s\-,;:!?()\[\]"._/=]+|(?!\b)(?=[A-Z][a-z]{2})'
hooks: [scripts/example_pages.py, scripts/project_pages.py, scripts/search_questions.py]
# The site has the keywords in its index.
exclude_docs: /search-keywords.yaml
nav:
  - Start:
      - Home: README.md
      - Install: how-to/installation.md
      - Your first model: tutorials/first-model.md
      - Train on your own scans: tutorials/own-scans.md
      - Convert your own script: tutorials/own-script.md
      - Submit a job: tutorials/submit-a-job.md
      - Your first cluster: tutorials/tutorial-cluster.md
      - How federated training works: explanation/architecture.md
      - What Fedward cannot do: explanation/limits.md
  - Research:
      - Try real MRI scans: tutorials/real-mri.md
      - Prepare and check a dataset: how-to/data.md
      - Labels and incomplete data: how-to/labels.md
      - Import DICOM: how-to/dicom.md
      - Train and change settings: how-to/train.md
      - Classify: how-to/classification.md
      - Run a screening study: how-to/screening.md
      - Use your own code: how-to/training-programs.md
      - Use Lightning or Transformers: how-to/lightning-and-transformers.md
      - Run a job across hospitals: how-to/cluster-job.md
      - Evaluate and report: how-to/evaluation.md
      - Simulate hospitals and compare: how-to/compare.md
      - Improve a poor score: how-to/poor-score.md
      - Predict: how-to/predict.md
  - Administer:
      - A hospital's first job: tutorials/hospital-first-job.md
      - Configure a hospital's site: how-to/hospital-admin.md
      - One server without Kubernetes: how-to/one-server.md
      - GPUs, isolation and GitOps: how-to/gpus.md
      - Operate and restore a site: how-to/operate-a-site.md
      - A hub's first hospital: tutorials/hub-first-hospital.md
      - Configure a hub: how-to/hub-admin.md
      - Operate and restore a hub: how-to/operate-a-hub.md
      - Monitoring: how-to/monitoring.md
      - Upgrade: how-to/upgrading.md
      - Troubleshooting by symptom: how-to/symptoms.md
  - Protect patients:
      - What leaves a hospital: explanation/privacy.md
      - Approve, withdraw, erase: how-to/approving.md
      - Differential privacy and secure aggregation: reference/privacy-methods.md
      - Threat model: explanation/threat-model.md
  - Reference:
      - Commands: reference/commands.md
      - Custom resources: reference/resources.md
      - Python API: reference/python.md
      - dataset.json and formats: reference/data-sets.md
      - Released data and the audit log: reference/released-data.md
      - Stored data, cohorts and permissions: reference/stored-data.md
      - Methods, for a paper: reference/methods.md
      - Benchmarks: reference/benchmarks.md
      - Error and warning codes: reference/troubleshooting.md
      - Alerts: reference/alerts.md
      - Prometheus metrics: reference/metrics.md
      - The project:
          - Changelog: reference/changelog.md
          - Advisories: reference/advisories.md
          - Contributing: project/contributing.md
          - Tests: project/tests.md
          - Samples of stored formats: project/stored-samples.md
          - Further benchmarks: project/benchmarks.md
          - Report a vulnerability: project/security.md
