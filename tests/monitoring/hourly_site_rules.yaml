# A site's cases that span more than a day, in which the rules are evaluated only once an hour.
rule_files: [../../charts/fedward-site/rules/fedward-site.yaml]
evaluation_interval: 1h
tests:
- name: jobs that need a person
  interval: 1h
  input_series:
  - {series: 'fedward_operator_site_job_reason{job_name="a",site_job="a",state="Waiting",reason="ApprovalPending"}', values: 1x30}
  - {series: 'fedward_operator_site_job_reason{job_name="b",site_job="b",state="Waiting",reason="OutsideWindow"}', values: 1x30}
  - {series: 'fedward_operator_site_job_reason{job_name="c",site_job="c",state="Failed",reason="QuorumLost"}', values: 1x30}
  - {series: 'fedward_operator_site_job_reason{job_name="d",site_job="d",state="Failed",reason="OutOfMemory"}', values: 1x30}
  # This trainer is started again on the next day, and fails again.
  - {series: 'fedward_operator_site_job_reason{job_name="e",site_job="e",state="Failed",reason="OutOfMemory"}', values: 1x25 _ 1x3}
  - {series: 'fedward_operator_site_job_reason{job_name="e",site_job="e",state="Training",reason="Training"}', values: _x26 1}
  promql_expr_test:
  - expr: count by (alertname, job_name) (ALERTS{alertstate="firing",job_name!=""})
    eval_time: 1h
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardApprovalPending",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerFailed",job_name="d"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerFailed",job_name="e"}'}
  - expr: count by (alertname, job_name) (ALERTS{alertstate="firing",job_name!=""})
    eval_time: 28h
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardApprovalPending",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerFailed",job_name="e"}'}
