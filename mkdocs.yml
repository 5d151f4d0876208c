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
  - Researchers:
      - Training programs: training-programs.md
      - Debug, edit and run again: daily-work.md
      - Jobs: researcher.md
      - Large models: large-models.md
      - Data: data.md
      - Import DICOM: dicom.md
      - How DICOM is read: dicom-series.md
      - Check and split data: data-check.md
      - Automatic configuration: configuration.md
      - The segmentation task: segmentation.md
      - Predict: predict.md
      - Reports: reports.md
      - Models at the hospital: models.md
      - The fedward command: cli.md
      - TensorBoard and MLflow: tracking.md
  - Administrators:
      - Run a hub: hub-admin.md
      - Run a site: hospital-admin.md
      - One server without Kubernetes: one-server.md
      - GPUs: gpus.md
      - Slow links and many sites: links.md
      - Upgrade: upgrading.md
      - Images: images.md
      - Monitoring: monitoring.md
      - Alerts: alerts.md
      - Metrics: metrics.md
      - Troubleshooting: troubleshooting.md
  - Security:
      - Threat model: threat-model.md
      - Privacy: privacy.md
  - Contributors:
      - Code and tests: contributor.md
      - Benchmarks: benchmarks.md
      - Architecture: architecture.md
