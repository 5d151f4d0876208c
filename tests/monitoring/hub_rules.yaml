# Run with: promtool test rules tests/monitoring/hub_rules.yaml
# All is well until minute 10. Every series either raises one alert after that or is a case in which none may fire.
rule_files: [../../charts/fedward-hub/rules/fedward-hub.yaml]
evaluation_interval: 1m
tests:
- name: sites
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x60}
  # north goes offline, south is revoked, west was invited and never connected.
  - {series: 'fedward_operator_site_connected{site="north"}', values: 1x9 0x50}
  - {series: 'fedward_operator_site_connected{site="south"}', values: 1x9 0x50}
  - {series: 'fedward_operator_site_connected{site="west"}', values: 0x60}
  - {series: 'fedward_operator_site_last_seen_timestamp_seconds{site="north"}', values: 600x60}
  - {series: 'fedward_operator_site_last_seen_timestamp_seconds{site="south"}', values: 600x60}
  - {series: 'fedward_operator_site_revoked{site="south"}', values: 0x9 1x50}
  # In job a, north is lost, south fails, east waits for approval. Job b has ended.
  - {series: 'fedward_aggregator_state{job_name="a",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_site_state{job_name="a",site="north",state="Lost"}', values: _x10 1x50}
  - {series: 'fedward_aggregator_site_state{job_name="a",site="south",state="Failed"}', values: _x10 1x50}
  - {series: 'fedward_aggregator_site_state{job_name="a",site="east",state="Absent"}', values: 1x60}
  - {series: 'fedward_aggregator_state{job_name="b",state="Completed"}', values: 1x60}
  - {series: 'fedward_aggregator_site_state{job_name="b",site="north",state="Lost"}', values: 1x60}
  # In job c, north lags, east lags because it has just reconnected, west lags because it is disconnected.
  - {series: 'fedward_aggregator_state{job_name="c",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_round{job_name="c"}', values: 5x60}
  - {series: 'fedward_aggregator_site_round_lag{job_name="c",site="north"}', values: 2x9 3x50}
  - {series: 'fedward_aggregator_site_round_lag{job_name="c",site="east"}', values: 3x60}
  - {series: 'fedward_aggregator_site_round_lag{job_name="c",site="west"}', values: 3x60}
  - {series: 'fedward_aggregator_site_connected{job_name="c",site="north"}', values: 1x60}
  - {series: 'fedward_aggregator_site_connected{job_name="c",site="east"}', values: 0x9 1x50}
  - {series: 'fedward_aggregator_site_connected{job_name="c",site="west"}', values: 0x60}
  # Job d loses its quorum, to which the external site west does not count. Job e has just started.
  - {series: 'fedward_aggregator_state{job_name="d",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_quorum{job_name="d"}', values: 2x60}
  - {series: 'fedward_aggregator_site_connected{job_name="d",site="north"}', values: 1x9 0x50}
  - {series: 'fedward_aggregator_site_connected{job_name="d",site="south"}', values: 1x60}
  - {series: 'fedward_aggregator_site_connected{job_name="d",site="west"}', values: 1x60}
  - {series: 'fedward_aggregator_site_external{job_name="d",site="west"}', values: 1x60}
  - {series: 'fedward_aggregator_state{job_name="e",state="Waiting"}', values: 1x60}
  - {series: 'fedward_aggregator_quorum{job_name="e"}', values: 2x60}
  - {series: 'fedward_aggregator_site_connected{job_name="e",site="north"}', values: 0x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, job_name, site) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardSiteOffline",site="north"}'}
    - {value: 1, labels: '{alertname="FedwardSiteLost",job_name="a",site="north"}'}
    - {value: 1, labels: '{alertname="FedwardSiteLost",job_name="a",site="south"}'}
    - {value: 1, labels: '{alertname="FedwardSiteNotCounted",job_name="c",site="north"}'}
    - {value: 1, labels: '{alertname="FedwardQuorumAtRisk",job_name="d"}'}

- name: jobs
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x60}
  # The deadline of job a is in minute 10. Job b has no open round.
  - {series: 'fedward_aggregator_state{job_name="a",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_round_deadline_timestamp_seconds{job_name="a"}', values: 600x60}
  - {series: 'fedward_aggregator_state{job_name="b",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_round_deadline_timestamp_seconds{job_name="b"}', values: 0x60}
  # The aggregator of job c fails twice, that of job d once.
  - {series: 'fedward_operator_job_aggregator_failures{job_name="c"}', values: 1x9 2x50}
  - {series: 'fedward_operator_job_aggregator_failures{job_name="d"}', values: 0x9 1x50}
  # Job e fails. That is not repeated as FedwardJobFailingRepeatedly.
  - {series: 'fedward_operator_job_state{job_name="e",state="Failed"}', values: _x10 1x50}
  - {series: 'fedward_operator_job_aggregator_failures{job_name="e"}', values: 0x9 4x50}
  # The MLflow server of job f is down, that of job g was down for a short time.
  - {series: 'fedward_operator_job_tracked{job_name="f"}', values: 1x9 0x50}
  - {series: 'fedward_operator_job_tracked{job_name="g"}', values: 1x9 0x19 1x30}
  # Job h loses its metrics. Job i waits for sites and has no aggregator yet.
  - {series: 'fedward_operator_job_state{job_name="h",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_round{job_name="h"}', values: 3x9 stale}
  - {series: 'fedward_operator_job_state{job_name="i",state="WaitingForSites"}', values: 1x60}
  # Job j waits for a repair, and k for its node. The round of job l is late because it waits for its turn.
  - {series: 'fedward_operator_job_state{job_name="j",state="WaitingForRepair"}', values: _x10 1x50}
  - {series: 'fedward_operator_job_state{job_name="k",state="NodeUnreachable"}', values: _x10 1x50}
  - {series: 'fedward_aggregator_round{job_name="j"}', values: 1x60}
  - {series: 'fedward_aggregator_round{job_name="l"}', values: 1x60}
  - {series: 'fedward_operator_job_state{job_name="l",state="WaitingForTurn"}', values: 1x60}
  - {series: 'fedward_aggregator_state{job_name="l",state="Training"}', values: 1x60}
  - {series: 'fedward_aggregator_round_deadline_timestamp_seconds{job_name="l"}', values: 1x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
    eval_time: 45m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardRoundStuck",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardJobFailingRepeatedly",job_name="c"}'}
    - {value: 1, labels: '{alertname="FedwardJobFailed",job_name="e"}'}
    - {value: 1, labels: '{alertname="FedwardJobNotTracked",job_name="f"}'}
    - {value: 1, labels: '{alertname="FedwardAggregatorMissing",job_name="h"}'}
    - {value: 1, labels: '{alertname="FedwardJobNeedsRepair",job_name="j"}'}
    - {value: 1, labels: '{alertname="FedwardAggregatorNodeUnreachable",job_name="k"}'}

- name: refused requests, counted over six hours
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x420}
  - {series: 'fedward_aggregator_refusals_total{site="rises"}', values: 10x390 11 12 13x20}
  - {series: 'fedward_aggregator_refusals_total{site="rises-by-two"}', values: 10x390 11 12x20}
  - {series: 'fedward_aggregator_refusals_total{site="is-new"}', values: _x390 3x20}
  - {series: 'fedward_aggregator_refusals_total{site="restarts"}', values: 10x390 1 2 3x20}
  - {series: 'fedward_aggregator_refusals_total{site="was-not-scraped"}', values: 10x20 _x60 10x340}
  - {series: 'fedward_aggregator_refusals_total{site="rose-long-ago"}', values: 1 2 3 4 5x420}
  promql_expr_test:
  - expr: count by (alertname, site) (ALERTS{alertstate="firing"})
    eval_time: 405m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardRefusalsRising",site="rises"}'}
    - {value: 1, labels: '{alertname="FedwardRefusalsRising",site="is-new"}'}
    - {value: 1, labels: '{alertname="FedwardRefusalsRising",site="restarts"}'}

- name: scores
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x60}
  # A fall of more than 0.1 counts, or of more than a tenth where scores are larger than 1.
  - {series: 'fedward_aggregator_best_score{job_name="falls",metric="dice"}', values: 0.8x60}
  - {series: 'fedward_aggregator_metric{job_name="falls",metric="dice"}', values: 0.8x9 0.55x50}
  - {series: 'fedward_aggregator_metric{job_name="falls",metric="other"}', values: 0.8x9 0.2x50}
  - {series: 'fedward_aggregator_best_score{job_name="falls-little",metric="dice"}', values: 0.8x60}
  - {series: 'fedward_aggregator_metric{job_name="falls-little",metric="dice"}', values: 0.8x9 0.75x50}
  - {series: 'fedward_aggregator_best_score{job_name="loss-rises",metric="loss"}', values: 2x60}
  - {series: 'fedward_aggregator_metric{job_name="loss-rises",metric="loss"}', values: 2x9 2.5x50}
  - {series: 'fedward_aggregator_best_score{job_name="psnr",metric="psnr"}', values: 30x60}
  - {series: 'fedward_aggregator_metric{job_name="psnr",metric="psnr"}', values: 30x9 28x50}
  # From round 5 on, north may be 0.2 worse than the mean. South is better.
  - {series: 'fedward_aggregator_round{job_name="diverges"}', values: 5x60}
  - {series: 'fedward_aggregator_score_direction{job_name="diverges"}', values: 1x60}
  - {series: 'fedward_aggregator_best_score{job_name="diverges",metric="dice"}', values: 0.75x60}
  - {series: 'fedward_aggregator_metric{job_name="diverges",metric="dice"}', values: 0.75x60}
  - {series: 'fedward_aggregator_site_metric{job_name="diverges",metric="dice",site="north"}', values: 0.7x9 0.5x50}
  - {series: 'fedward_aggregator_site_metric{job_name="diverges",metric="dice",site="south"}', values: 0.99x60}
  - {series: 'fedward_aggregator_round{job_name="young"}', values: 4x60}
  - {series: 'fedward_aggregator_score_direction{job_name="young"}', values: 1x60}
  - {series: 'fedward_aggregator_best_score{job_name="young",metric="dice"}', values: 0.75x60}
  - {series: 'fedward_aggregator_metric{job_name="young",metric="dice"}', values: 0.75x60}
  - {series: 'fedward_aggregator_site_metric{job_name="young",metric="dice",site="north"}', values: 0.3x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, job_name, metric, site) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardScoreFalling",job_name="falls",metric="dice"}'}
    - {value: 1, labels: '{alertname="FedwardScoreFalling",job_name="loss-rises",metric="loss"}'}
    - {value: 1, labels: '{alertname="FedwardSiteDiverging",job_name="diverges",metric="dice",site="north"}'}

- name: certificates, storage and the operator
  interval: 1m
  input_series:
  # The CA has 60 days left in minute 10, the aggregator of job a 14 days.
  - {series: 'fedward_operator_authority_not_after_timestamp_seconds', values: 5184599x60}
  - {series: 'fedward_aggregator_certificate_not_after_timestamp_seconds{job_name="a"}', values: 1210199x60}
  - {series: 'fedward_aggregator_volume_free_bytes{job_name="a"}', values: 20x9 5x50}
  - {series: 'fedward_aggregator_volume_size_bytes{job_name="a"}', values: 100x60}
  - {series: 'fedward_aggregator_storage_full{job_name="a"}', values: 0x9 1x50}
  # A queue gets stuck at hub-1, hub-2 leads with incomplete caches, hub-3 is a standby, hub-4 lacks a permission.
  - {series: 'fedward_operator_build_info{instance="hub-1",role="hub"}', values: 1x60}
  - {series: 'fedward_operator_queue_age_seconds{instance="hub-1"}', values: 0x9 400x50}
  - {series: 'fedward_operator_build_info{instance="hub-2",role="hub"}', values: 1x60}
  - {series: 'fedward_operator_leading{instance="hub-2"}', values: 1x60}
  - {series: 'fedward_operator_synced{instance="hub-2"}', values: 1x9 0x50}
  - {series: 'fedward_operator_build_info{instance="hub-3",role="hub"}', values: 1x60}
  - {series: 'fedward_operator_leading{instance="hub-3"}', values: 0x60}
  - {series: 'fedward_operator_synced{instance="hub-3"}', values: 0x60}
  - {series: 'fedward_operator_build_info{instance="hub-4",role="hub"}', values: 1x60}
  - {series: 'fedward_operator_job_condition{instance="hub-4",reason="OperatorForbidden"}', values: _x10 1x50}
  - {series: 'fedward_operator_job_condition{instance="hub-3",reason="QuotaExceeded"}', values: 1x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname, job_name, instance) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardCACertificateExpiring"}'}
    - {value: 1, labels: '{alertname="FedwardAggregatorCertificateExpiring",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardAggregatorStorageLow",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardAggregatorStorageFull",job_name="a"}'}
    - {value: 1, labels: '{alertname="FedwardHubOperatorStuck",instance="hub-1"}'}
    - {value: 1, labels: '{alertname="FedwardHubOperatorStuck",instance="hub-2"}'}
    - {value: 1, labels: '{alertname="FedwardHubOperatorStuck",instance="hub-4"}'}

- name: a CA of 90 days is reported only if cert-manager has not renewed it
  interval: 1m
  input_series:
  # 22.5 days, a quarter of its life, are left after 20 minutes.
  - {series: 'fedward_operator_authority_not_after_timestamp_seconds', values: 1945200x60}
  - {series: 'fedward_operator_authority_not_before_timestamp_seconds', values: -5830800x60}
  promql_expr_test:
  - {expr: 'ALERTS{alertname="FedwardCACertificateExpiring"}', eval_time: 15m}
  - expr: count(ALERTS{alertname="FedwardCACertificateExpiring",alertstate="firing"})
    eval_time: 40m
    exp_samples: [{value: 1, labels: '{}'}]

- name: the operator loses its leader and stops later
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x29 stale}
  - {series: 'fedward_operator_leading{instance="hub"}', values: 1x9 0x19 stale}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples: [{value: 1, labels: '{alertname="FedwardHubOperatorLeaderless"}'}]
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 40m
    exp_samples: [{value: 1, labels: '{alertname="FedwardHubOperatorMissing"}'}]

- name: pods that wait
  interval: 1m
  input_series:
  - {series: 'fedward_operator_build_info{instance="hub",role="hub"}', values: 1x30}
  - {series: 'fedward_operator_job_state{job_name="a",state="VolumeNotAttached"}', values: _x10 1x20}
  - {series: 'fedward_operator_job_site_state{job_name="b",site="north",state="InsufficientMemory"}', values: _x10 1x20}
  # The pool of south adds a node in time.
  - {series: 'fedward_operator_job_site_state{job_name="b",site="south",state="GpuUnschedulable"}', values: _x10 1x12 stale}
  promql_expr_test:
  - {expr: 'ALERTS{alertstate="firing"}', eval_time: 22m}
  - expr: count by (alertname, site, state) (ALERTS{alertstate="firing"})
    eval_time: 30m
    exp_samples:
    - {value: 1, labels: '{alertname="FedwardPodWaiting",state="VolumeNotAttached"}'}
    - {value: 1, labels: '{alertname="FedwardPodWaiting",site="north",state="InsufficientMemory"}'}
