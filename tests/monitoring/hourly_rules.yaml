# Cases that span more than a day, in which the rules are evaluated only once an hour.
rule_files: [../../charts/fedward-hub/rules/fedward-hub.yaml]
evaluation_interval: 1h
tests:
- name: doubtful labels, while the job runs and for a day
  interval: 1h
  input_series:
  - {series: 'fedward_operator_job_site_labels_doubtful{job_name="ended",site="north",reason="MasksMirrored"}', values: 1x26}
  - {series: 'fedward_operator_job_site_labels_doubtful{job_name="ended",site="south",reason="NoCommonFault"}', values: 0x26}
  - {series: 'fedward_aggregator_site_labels_doubtful{job_name="runs",site="west",reason="MasksWider"}', values: 1x26}
  promql_expr_test:
  - expr: count by (alertname, site) (ALERTS{alertname="FedwardSiteLabelsDoubtful",alertstate="firing"})
    eval_time: 1h
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardSiteLabelsDoubtful",site="north"}'}
    - {value: 1, labels: '{alertname="FedwardSiteLabelsDoubtful",site="west"}'}
  - expr: count by (site) (ALERTS{alertname="FedwardSiteLabelsDoubtful",alertstate="firing"})
    eval_time: 25h
    exp_samples:
    - {value: 1, labels: '{site="west"}'}
- name: unusual updates, for a day after the last of them
  interval: 1h
  input_series:
  - {series: 'fedward_aggregator_site_unusual_rounds{job_name="runs",site="north",reason="UpdateRefused"}', values: 1x26}
  - {series: 'fedward_aggregator_site_unusual_rounds{job_name="runs",site="west",reason="UpdatesOpposed"}', values: 5+1x26}
  - {series: 'fedward_aggregator_site_unusual_rounds{job_name="ended",site="east",reason="UpdatesLong"}', values: "5"}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertname="FedwardSiteUpdatesDoubtful",alertstate="firing"})
    eval_time: 2h
    exp_samples:
    - {value: 3, labels: '{alertname="FedwardSiteUpdatesDoubtful"}'}
  - expr: count by (site) (ALERTS{alertname="FedwardSiteUpdatesDoubtful",alertstate="firing"})
    eval_time: 25h
    exp_samples:
    - {value: 1, labels: '{site="west"}'}
