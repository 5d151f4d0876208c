# Run with: promtool test rules tests/monitoring/site_rules.yaml
# All is well until minute 10. Every series either raises one alert after that or is a case in which none may fire.
rule_files: [../../charts/fedward-site/rules/fedward-site.yaml]
evaluation_interval: 1m
tests:
- name: operator
  interval: 1m
  input_series:
  - {series: 'fedward_gateway_build_info{site="north"}', values: 1x60}
  # The queue of kind Mirror waits for the hub and is not stuck.
  - {series: 'fedward_operator_build_info{instance="north",role="site",site="north"}', values: 1x60}
  - {series: 'fedward_operator_hub_connected{instance="north"}', values: 1x9 0x50}
  - {series: 'fedward_operator_policy_ready{instance="north"}', values: 1x9 0x50}
  - {series: 'fedward_operator_queue_age_seconds{instance="north",kind="Mirror"}', values: 0x9 400x50}
  - {series: 'fedward_operator_queue_age_seconds{instance="north",kind="SiteJob"}', values: 0x9 400x50}
  - {series: 'fedward_operator_site_job_state{job_name="a",state="NodeUnreachable"}', values: _x10 1x50}
  - {series: 'fedward_operator_site_job_state{job_name="b",state="VolumeNotMounted"}', values: _x10 1x50}
  # In minute 10 the certificate has seven days left.
  - {series: 'fedward_operator_membership_not_after_timestamp_seconds{instance="north"}', values: 605399x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardHubUnreachable"}'}
    - {value: 1, labels: '{alertname="FedwardPolicyNotReady"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerNodeUnreachable"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerWaiting"}'}
    - {value: 1, labels: '{alertname="FedwardSiteOperatorStuck",kind="SiteJob"}'}
    - {value: 1, labels: '{alertname="FedwardSiteCertificateExpiring"}'}

- name: gateway and trainers
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="north",role="site",site="north"}', values: 1x400}
  - {series: 'fedward_gateway_build_info{site="north"}', values: 1x400}
  - {series: 'fedward_gateway_certificate_not_after_timestamp_seconds', values: 605399x400}
  - {series: 'fedward_gateway_volume_free_bytes{volume="state"}', values: 20x9 5x400}
  - {series: 'fedward_gateway_volume_size_bytes{volume="state"}', values: 100x400}
  # The dataset "unlimited" has no budget.
  - {series: 'fedward_gateway_spent_epsilon{dataset="brats",unit="update"}', values: 8x9 9.5x400}
  - {series: 'fedward_gateway_budget_epsilon{dataset="brats",unit="update"}', values: 10x400}
  - {series: 'fedward_gateway_spent_epsilon{dataset="unlimited",unit="update"}', values: 1000x400}
  # Patients' budget is separate from that of updates.
  - {series: 'fedward_gateway_spent_epsilon{dataset="brats",unit="patient"}', values: 1x9 1.9x400}
  - {series: 'fedward_gateway_budget_epsilon{dataset="brats",unit="patient"}', values: 2x400}
  # The gateway of job a is disconnected, job b has no trainer.
  - {series: 'fedward_gateway_hub_connected{job_name="a"}', values: 1x9 0x400}
  - {series: 'fedward_gateway_attending{job_name="a"}', values: 1x400}
  - {series: 'fedward_gateway_hub_connected{job_name="b"}', values: 0x400}
  - {series: 'fedward_gateway_attending{job_name="b"}', values: 0x400}
  # The trainer of job c hangs, that of job d makes progress, that of job e waits for the next round.
  - {series: 'fedward_gateway_attending{job_name="c"}', values: 1x400}
  - {series: 'fedward_trainer_stage{job_name="c",stage="train"}', values: 1x400}
  - {series: 'fedward_trainer_cases_total{job_name="c"}', values: 0+8x9 80x400}
  - {series: 'fedward_gateway_attending{job_name="d"}', values: 1x400}
  - {series: 'fedward_trainer_stage{job_name="d",stage="train"}', values: 1x400}
  - {series: 'fedward_trainer_cases_total{job_name="d"}', values: 0+8x400}
  - {series: 'fedward_gateway_attending{job_name="e"}', values: 1x400}
  - {series: 'fedward_trainer_stage{job_name="e",stage="wait"}', values: 1x400}
  - {series: 'fedward_trainer_cases_total{job_name="e"}', values: 80x400}
  - {series: 'fedward_trainer_data_wait_ratio{job_name="d"}', values: 0.7x14 stale 0.7x400}
  - {series: 'fedward_trainer_data_wait_ratio{job_name="e"}', values: 0.3x400}
  # FedwardGatewayDisconnected covers the reason HubUnreachable.
  - {series: 'fedward_gateway_refusals_total{job_name="a",reason="PlanMismatch"}', values: _x10 1 2 3x400}
  - {series: 'fedward_gateway_refusals_total{job_name="a",reason="HubUnreachable"}', values: _x10 9x400}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, dataset, job_name, reason, unit, volume) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardGatewayCertificateExpiring"}'}
    - {value: 1, labels: '{alertname="FedwardGatewayStorageLow",volume="state"}'}
    - {value: 1, labels: '{alertname="FedwardBudgetNearlySpent",dataset="brats",unit="update"}'}
    - {value: 1, labels: '{alertname="FedwardBudgetNearlySpent",dataset="brats",unit="patient"}'}
    - {value: 1, labels: '{alertname="FedwardGatewayDisconnected",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerStuck",job_name="c"}'}
    - {value: 1, labels: '{alertname="FedwardTrainerWaitsForData",job_name="d"}'}
    - {value: 1, labels: '{alertname="FedwardGatewayRefusalsRising",job_name="a",reason="PlanMismatch"}'}

- name: missing metrics, by site where another part of it is scraped
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="north",role="site",site="north"}', values: 1x9 stale}
  - {series: 'fedward_gateway_build_info{site="north"}', values: 1x60}
  - {series: 'fedward_operator_build_info{instance="south",role="site",site="south"}', values: 1x60}
  - {series: 'fedward_gateway_build_info{site="south"}', values: 1x9 stale}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, site) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardSiteOperatorMissing",site="north"}'}
    - {value: 1, labels: '{alertname="FedwardGatewayMissing",site="south"}'}

- name: no metrics at all
  interval: 1m
  input_series: []
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardSiteOperatorMissing"}'}
    - {value: 1, labels: '{alertname="FedwardGatewayMissing"}'}

- name: restored gateways
  interval: 1m
  input_series:
  - {series: 'fedward_gateway_ledger_entries{site="grows"}', values: 1+1x30}
  - {series: 'fedward_gateway_uncharged_rounds{site="grows"}', values: 0x30}
  - {series: 'fedward_gateway_uncharged_rounds{site="old-state"}', values: 0x9 3x20}
  - {series: 'fedward_gateway_ledger_entries{site="old-state-and-log",pod="a"}', values: 50x9 stale}
  - {series: 'fedward_gateway_ledger_entries{site="old-state-and-log",pod="b"}', values: _x12 20x20}
  promql_expr_test:
  - expr: count by (alertname, site) (ALERTS{alertname="FedwardLedgerBehind",alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardLedgerBehind",site="old-state"}'}
    - {value: 1, labels: '{alertname="FedwardLedgerBehind",site="old-state-and-log"}'}

- name: a closed gateway, but not one that pauses for an archive
  interval: 1m
  input_series:
  - {series: 'fedward_gateway_closed{site="damaged"}', values: 1x20}
  - {series: 'fedward_gateway_closed{site="archiving"}', values: 0x17 1x2}
  promql_expr_test:
  - expr: count by (alertname, site) (ALERTS{alertname="FedwardGatewayClosed",alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardGatewayClosed",site="damaged"}'}

- name: the policy's budgets count, and those of the gateway only without them
  interval: 1m
  input_series:
  - {series: 'fedward_operator_policy_budget_epsilon{site="north",dataset="raised"}', values: 20x30}
  - {series: 'fedward_gateway_budget_epsilon{site="north",dataset="raised"}', values: 10x30}
  - {series: 'fedward_gateway_spent_epsilon{site="north",dataset="raised"}', values: 10x30}
  - {series: 'fedward_gateway_budget_epsilon{site="north",dataset="dropped"}', values: 10x30}
  - {series: 'fedward_gateway_spent_epsilon{site="north",dataset="dropped"}', values: 10x30}
  - {series: 'fedward_operator_policy_budget_epsilon{site="north",dataset="unbounded"}', values: 20x30}
  - {series: 'fedward_gateway_unbounded{site="north",dataset="unbounded"}', values: 1x30}
  - {series: 'fedward_gateway_budget_epsilon{site="south",dataset="no-operator"}', values: 10x30}
  - {series: 'fedward_gateway_spent_epsilon{site="south",dataset="no-operator"}', values: 10x30}
  promql_expr_test:
  - expr: count by (alertname, dataset) (ALERTS{alertname="FedwardBudgetNearlySpent",alertstate="firing"})
    eval_time: 20m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardBudgetNearlySpent",dataset="unbounded"}'}
    - {value: 1, labels: '{alertname="FedwardBudgetNearlySpent",dataset="no-operator"}'}

- name: a trainer that trains less than half of the time
  interval: 1m
  input_series:
  - {series: 'fedward_trainer_stage_seconds_total{job_name="slow-link",stage="train"}', values: 0+20x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="slow-link",stage="submit"}', values: 0+30x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="slow-link",stage="wait"}', values: 0+10x200}
  - {series: 'fedward_trainer_cases_total{job_name="slow-link"}', values: 0+8x200}
  - {series: 'fedward_gateway_attending{job_name="slow-link"}', values: 1x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="busy",stage="train"}', values: 0+35x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="busy",stage="submit"}', values: 0+20x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="busy",stage="wait"}', values: 0+5x200}
  - {series: 'fedward_trainer_cases_total{job_name="busy"}', values: 0+8x200}
  - {series: 'fedward_gateway_attending{job_name="busy"}', values: 1x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="silent",stage="train"}', values: 0+0x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="silent",stage="submit"}', values: 0+30x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="silent",stage="wait"}', values: 0+30x200}
  - {series: 'fedward_trainer_cases_total{job_name="silent"}', values: 0+0x200}
  - {series: 'fedward_gateway_attending{job_name="silent"}', values: 1x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="ended",stage="train"}', values: 0+20x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="ended",stage="submit"}', values: 0+30x200}
  - {series: 'fedward_trainer_stage_seconds_total{job_name="ended",stage="wait"}', values: 0+10x200}
  - {series: 'fedward_trainer_cases_total{job_name="ended"}', values: 0+8x200}
  - {series: 'fedward_gateway_attending{job_name="ended"}', values: 1x100 0x100}
  promql_expr_test:
  - {expr: 'ALERTS{alertname="FedwardTrainerMostlyIdle"}', eval_time: 90m}
  alert_rule_test:
  - alertname: FedwardTrainerMostlyIdle
    eval_time: 130m
    exp_alerts:
    - exp_labels: {job_name: slow-link, stage: submit, severity: warning}
      exp_annotations:
        summary: The trainer of /slow-link trains less than half of the time
        description: >-
          In the last two hours, 50% of the time went to transfers. Raise the policy's bandwidth, or ask the researcher
          for transport.encoding int8 or more training.localSteps.
        runbook_url: docs/reference/alerts.md#fedwardtrainermostlyidle
