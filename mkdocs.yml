site_name: Fedward
site_description: Train one medical-imaging model across many hospitals without moving a scan.
theme: {name: material, font: false}
extra_css: [tables.css]
strict: true
validation:
  anchors: warn
markdown_extensions: [admonition, tables, toc, pymdownx.superfences]
nav:
  - Home: index.md
  - Install: installation.md
  - Tutorials:
      - From scans to a prediction: tutorial.md
      - From a table to a classifier: tutorial-classification.md
      - On a cluster: tutorial-cluster.md
  - Scans:
      - Data: data.md
      - Label values and colours: label-values.md
      - Import DICOM: dicom.md
      - Import annotations: annotations.md
      - Check and split data: data-check.md
  - Training:
      - Jobs: researcher.md
      - Automatic configuration: configuration.md
      - Segmentation: segmentation.md
      - Classification: classification.md
      - Training programs: training-programs.md
      - Large models and slow links: large-models.md
  - Results:
      - Evaluation: evaluation.md
      - Find wrong labels: wrong-labels.md
      - Reports: reports.md
      - Models at the hospital: models.md
      - Predict: predict.md
  - Administrators:
      - Run a hub: hub-admin.md
      - Run a site: hospital-admin.md
      - One server without Kubernetes: one-server.md
      - GPUs: gpus.md
      - Several jobs: queue.md
      - Upgrade: upgrading.md
      - Images: images.md
      - Dashboards and alerts: alerts.md
      - Troubleshooting: troubleshooting.md
  - Security:
      - Threat model: threat-model.md
      - Privacy: privacy.md
      - Review and approve jobs: approving.md
      - Withdrawal and retention: retention.md
  - Reference:
      - Glossary: glossary.md
      - Custom resources: reference/resources.md
      - Commands: reference/commands.md
      - Python API: reference/python.md
      - Metrics: metrics.md
  - Contributors:
      - Code and tests: contributor.md
      - Benchmarks: benchmarks.md
      - Architecture: architecture.md
