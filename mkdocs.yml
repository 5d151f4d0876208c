site_name: Fedward
site_description: Train one medical-imaging model across many hospitals without moving a scan.
theme: {name: material, font: false}
extra_css: [tables.css]
strict: true
validation:
  anchors: warn
markdown_extensions: [admonition, tables, toc, pymdownx.superfences]
hooks: [scripts/redirects.py]
# These pages only forward readers of the repository. The site has redirects instead.
exclude_docs: |
  /*.md
  !/index.md
nav:
  - Home: index.md
  - Tutorials:
      - From scans to a prediction: tutorials/tutorial.md
      - From a table to a classifier: tutorials/tutorial-classification.md
      - On a cluster: tutorials/tutorial-cluster.md
  - How-to guides:
      - Install: how-to/installation.md
      - Data: how-to/data.md
      - Label values and colours: how-to/label-values.md
      - Import DICOM: how-to/dicom.md
      - Import annotations: how-to/annotations.md
      - Check and split data: how-to/data-check.md
      - Jobs: how-to/researcher.md
      - Classification: how-to/classification.md
      - Training programs: how-to/training-programs.md
      - Large models and slow links: how-to/large-models.md
      - Evaluation: how-to/evaluation.md
      - Find wrong labels: how-to/wrong-labels.md
      - Reports: how-to/reports.md
      - Models at the hospital: how-to/models.md
      - Predict: how-to/predict.md
      - Run a hub: how-to/hub-admin.md
      - Run a site: how-to/hospital-admin.md
      - One server without Kubernetes: how-to/one-server.md
      - GPUs: how-to/gpus.md
      - Upgrade: how-to/upgrading.md
      - Images: how-to/images.md
      - Review and approve jobs: how-to/approving.md
      - Withdrawal and retention: how-to/retention.md
      - Code and tests: how-to/contributor.md
  - Explanations:
      - Automatic configuration: explanation/configuration.md
      - Several jobs: explanation/queue.md
      - Threat model: explanation/threat-model.md
      - Privacy: explanation/privacy.md
      - Architecture: explanation/architecture.md
  - Reference:
      - Segmentation: reference/segmentation.md
      - Dashboards and alerts: reference/alerts.md
      - Troubleshooting: reference/troubleshooting.md
      - Glossary: reference/glossary.md
      - Custom resources: reference/resources.md
      - Commands: reference/commands.md
      - Python API: reference/python.md
      - Metrics: reference/metrics.md
      - Benchmarks: reference/benchmarks.md
