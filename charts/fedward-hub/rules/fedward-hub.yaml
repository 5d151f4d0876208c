# Alert rules for Prometheus. docs/reference/alerts.md has a runbook entry for each alert.
groups:
- name: fedward-hub
  rules:
  - alert: FedwardSiteOffline
    # Invited sites that never connected have no last_seen timestamp.
    expr: |-
      max by (site) (fedward_operator_site_connected) == 0
        and on (site) fedward_operator_site_last_seen_timestamp_seconds
        unless on (site) max by (site) (fedward_operator_site_revoked) == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Site {{ $labels.site }} is offline
      description: The hub has received no heartbeat for ten minutes. New jobs do not start there. Running jobs continue only if the gateway of the site still reaches the hub.
      runbook_url: docs/reference/alerts.md#fedwardsiteoffline

  - alert: FedwardSiteLost
    # Absent sites do not count: they may wait for approval or for their schedule.
    expr: |-
      max by (job_namespace, job_name, site) (fedward_aggregator_site_state{state=~"Lost|Failed"}) == 1
        and on (job_namespace, job_name) fedward_aggregator_state{state=~"Waiting|Training|Aggregating|Evaluating"} == 1
        unless on (job_namespace, job_name, site) fedward_operator_job_site_state{state=~"Waiting|Queued"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Site {{ $labels.site }} left the job {{ $labels.job_namespace }}/{{ $labels.job_name }}
      description: The site has been disconnected or failed for five minutes. Once it has been away for rounds.grace, rounds close without it if the other sites make up the quorum.
      runbook_url: docs/reference/alerts.md#fedwardsitelost

  - alert: FedwardSiteNotCounted
    # Rounds that a site missed while it was disconnected do not count.
    expr: |-
      max by (job_namespace, job_name, site) (fedward_aggregator_site_round_lag) >= 3
        and on (job_namespace, job_name, site) fedward_aggregator_site_connected == 1
        and on (job_namespace, job_name) fedward_aggregator_state{state=~"Waiting|Training|Aggregating|Evaluating"} == 1
        unless on (job_namespace, job_name, site) max_over_time(((max by (job_namespace, job_name, site) (fedward_aggregator_site_connected) == 0)
          + on (job_namespace, job_name) group_left () max by (job_namespace, job_name) (fedward_aggregator_round))[1d:1m]) + 3
          >= on (job_namespace, job_name) group_left () max by (job_namespace, job_name) (fedward_aggregator_round)
    labels: {severity: warning}
    annotations:
      summary: No update of {{ $labels.site }} was used in {{ $labels.job_namespace }}/{{ $labels.job_name }} for {{ $value }} rounds
      description: The site is connected, but its updates arrive too late or are refused.
      runbook_url: docs/reference/alerts.md#fedwardsitenotcounted

  - alert: FedwardQuorumAtRisk
    expr: |-
      sum by (job_namespace, job_name) (fedward_aggregator_site_connected unless fedward_aggregator_site_external)
        < on (job_namespace, job_name) max by (job_namespace, job_name) (fedward_aggregator_quorum)
        and on (job_namespace, job_name) fedward_aggregator_state{state="Training"} == 1
        unless on (job_namespace, job_name) fedward_operator_job_state{state=~"WaitingForAdmission|WaitingForTurn|UpgradeNeeded"} == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} has fewer connected sites than its quorum'
      description: The number of connected training sites is {{ $value }}. The job waits for disconnected sites, without a limit unless it sets activeDeadlineSeconds. It fails if revoked sites leave no quorum, or failed ones if waitForRepair is false.
      runbook_url: docs/reference/alerts.md#fedwardquorumatrisk

  - alert: FedwardRoundStuck
    expr: |-
      (time() - fedward_aggregator_round_deadline_timestamp_seconds) > 0
        and on (job_namespace, job_name) fedward_aggregator_round_deadline_timestamp_seconds > 0
        and on (job_namespace, job_name) fedward_aggregator_state{state=~"Waiting|Training|Aggregating|Evaluating"} == 1
        unless on (job_namespace, job_name) fedward_operator_job_state{state=~"WaitingForAdmission|WaitingForTurn|UpgradeNeeded"} == 1
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: A round of {{ $labels.job_namespace }}/{{ $labels.job_name }} is open after its deadline
      description: The deadline passed {{ $value | humanizeDuration }} ago. The round waits for its quorum, and then up to rounds.grace for the other sites.
      runbook_url: docs/reference/alerts.md#fedwardroundstuck

  - alert: FedwardJobFailingRepeatedly
    expr: |-
      max by (job_namespace, job_name) (fedward_operator_job_aggregator_failures) >= 2
        unless on (job_namespace, job_name) fedward_operator_job_state{state=~"Completed|Failed"} == 1
    labels: {severity: warning}
    annotations:
      summary: The aggregator of {{ $labels.job_namespace }}/{{ $labels.job_name }} failed {{ $value }} times
      description: Kubernetes restarts the aggregator from its checkpoint until the backoffLimit of the job is reached. After an eviction for lack of memory or disk, it does so without a limit.
      runbook_url: docs/reference/alerts.md#fedwardjobfailingrepeatedly

  - alert: FedwardJobFailed
    expr: |-
      max by (job_namespace, job_name) (fedward_operator_job_state{state="Failed"}) == 1
        unless max by (job_namespace, job_name) (fedward_operator_job_state{state="Failed"} offset 1h) == 1
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} failed'
      description: The Failed condition of the job contains the reason. This alert resolves after one hour.
      runbook_url: docs/reference/alerts.md#fedwardjobfailed

  - alert: FedwardJobNeedsRepair
    expr: max by (job_namespace, job_name, state) (fedward_operator_job_state{state=~"WaitingForRepair|VolumeMissing|UpgradeNeeded|SumBlocked"}) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} waits for a repair: {{ $labels.state }}'
      description: The job cannot continue until a person acts. The message of its Running condition says what is missing.
      runbook_url: docs/reference/alerts.md#fedwardjobneedsrepair

  - alert: FedwardAggregatorNodeUnreachable
    expr: max by (job_namespace, job_name) (fedward_operator_job_state{state="NodeUnreachable"}) == 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: The node of the aggregator of {{ $labels.job_namespace }}/{{ $labels.job_name }} is unreachable
      description: Start the node, or make sure that it is off and run kubectl taint node NODE node.kubernetes.io/out-of-service=nodeshutdown:NoExecute. kubectl describe fjob names the node.
      runbook_url: docs/reference/alerts.md#fedwardaggregatornodeunreachable

  - alert: FedwardPodWaiting
    # A pool that scales from zero may take 15 minutes.
    expr: |-
      max by (job_namespace, job_name, site, state) (
        fedward_operator_job_state{state=~"Unschedulable|GpuUnschedulable|InsufficientCpu|InsufficientMemory|TaintNotTolerated|NodeUnavailable|VolumePending|VolumeNotAttached|VolumeNotMounted|ImagePullFailed|ContainerCannotStart|QuotaExceeded|AdmissionRefused|NotCreated"}
        or fedward_operator_job_site_state{state=~"Unschedulable|GpuUnschedulable|InsufficientCpu|InsufficientMemory|TaintNotTolerated|NodeUnavailable|VolumePending|VolumeNotAttached|VolumeNotMounted|ImagePullFailed|ContainerCannotStart|QuotaExceeded|AdmissionRefused|NotCreated"}
      ) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: 'The {{ if $labels.site }}trainer at {{ $labels.site }}{{ else }}aggregator{{ end }} of {{ $labels.job_namespace }}/{{ $labels.job_name }} does not start: {{ $labels.state }}'
      description: The pod has waited for 15 minutes. kubectl describe fjob names the cause. For a trainer, the hospital has the details.
      runbook_url: docs/reference/alerts.md#fedwardpodwaiting

  - alert: FedwardJobNotTracked
    expr: max by (job_namespace, job_name) (fedward_operator_job_tracked) == 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} is not logged to MLflow'
      description: The MLflow server has missed data of the job for 30 minutes. This does not affect training.
      runbook_url: docs/reference/alerts.md#fedwardjobnottracked

  - alert: FedwardRefusalsRising
    # increase() misses the first sample of a new series, so new series count in full.
    expr: |-
      sum by (job_namespace, job_name, site, reason) (
        last_over_time(fedward_aggregator_refusals_total[6h]) unless last_over_time(fedward_aggregator_refusals_total[6h] offset 6h)
        or round(increase(fedward_aggregator_refusals_total[6h]))
      ) >= 3
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} refuses requests of {{ $labels.site }}: {{ $labels.reason }}'
      description: '{{ $value }} requests were refused within six hours.'
      runbook_url: docs/reference/alerts.md#fedwardrefusalsrising

  - alert: FedwardScoreFalling
    expr: |-
      abs(max by (job_namespace, job_name, metric) (fedward_aggregator_best_score) - max by (job_namespace, job_name, metric) (fedward_aggregator_metric))
        > on (job_namespace, job_name, metric) 0.1 * clamp_min(abs(max by (job_namespace, job_name, metric) (fedward_aggregator_best_score)), 1)
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.metric }} of {{ $labels.job_namespace }}/{{ $labels.job_name }} fell by {{ $value | printf "%.2f" }}'
      description: The latest global model is much worse than the best one. The best model is kept.
      runbook_url: docs/reference/alerts.md#fedwardscorefalling

  - alert: FedwardSiteDiverging
    expr: |-
      (max by (job_namespace, job_name, metric) (fedward_aggregator_metric) - on (job_namespace, job_name, metric) group_right ()
        max by (job_namespace, job_name, site, metric) (fedward_aggregator_site_metric))
        * on (job_namespace, job_name) group_left () max by (job_namespace, job_name) (fedward_aggregator_score_direction)
        > on (job_namespace, job_name, metric) group_left () 0.2 * clamp_min(abs(max by (job_namespace, job_name, metric) (fedward_aggregator_best_score)), 1)
        and on (job_namespace, job_name) fedward_aggregator_round >= 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The model of {{ $labels.job_namespace }}/{{ $labels.job_name }} performs badly at {{ $labels.site }}
      description: '{{ $labels.metric }} at this site is {{ $value | printf "%.2f" }} worse than at all sites together.'
      runbook_url: docs/reference/alerts.md#fedwardsitediverging

  - alert: FedwardSiteLabelsDoubtful
    # The operator keeps the verdict as long as the job exists, so its series counts for one day only.
    expr: |-
      max by (job_namespace, job_name, site, reason) (fedward_aggregator_site_labels_doubtful == 1)
        or (max by (job_namespace, job_name, site, reason) (fedward_operator_job_site_labels_doubtful == 1)
          unless max by (job_namespace, job_name, site, reason) (max_over_time(fedward_operator_job_site_labels_doubtful[6h] offset 1d)))
    labels: {severity: warning}
    annotations:
      summary: The labels of {{ $labels.site }} disagree with the model of {{ $labels.job_namespace }}/{{ $labels.job_name }}
      description: The check of labels found {{ $labels.reason }}. The job's condition LabelsDoubtful explains what to ask the hospital.
      runbook_url: docs/reference/alerts.md#fedwardsitelabelsdoubtful

  - alert: FedwardSiteUpdatesDoubtful
    # Fires for a day after each such round. The count is in the journal, so a restart does not change it.
    expr: |-
      max by (job_namespace, job_name, site, reason) (last_over_time(fedward_aggregator_site_unusual_rounds[1d]))
        unless max by (job_namespace, job_name, site, reason) (last_over_time(fedward_aggregator_site_unusual_rounds[1d]))
          == max by (job_namespace, job_name, site, reason) (last_over_time(fedward_aggregator_site_unusual_rounds[6h] offset 1d))
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.site }} sends unusual updates to {{ $labels.job_namespace }}/{{ $labels.job_name }}'
      description: The aggregator found {{ $labels.reason }} in {{ $value }} rounds. The job's condition UpdatesDoubtful explains what to ask the hospital.
      runbook_url: docs/reference/alerts.md#fedwardsiteupdatesdoubtful

  - alert: FedwardCACertificateExpiring
    # Only in the last quarter of its life, because cert-manager renews a certificate when a third is left.
    expr: |-
      min(fedward_operator_authority_not_after_timestamp_seconds) - time() < 60 * 86400
        unless min(fedward_operator_authority_not_after_timestamp_seconds) - time()
          > min(fedward_operator_authority_not_after_timestamp_seconds - fedward_operator_authority_not_before_timestamp_seconds) / 4
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The federation's CA certificate expires in {{ $value | humanizeDuration }}
      description: All certificates of the federation expire with it.
      runbook_url: docs/reference/alerts.md#fedwardcacertificateexpiring

  - alert: FedwardAggregatorCertificateExpiring
    expr: fedward_aggregator_certificate_not_after_timestamp_seconds - time() < 14 * 86400
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The certificate of {{ $labels.job_namespace }}/{{ $labels.job_name }} expires in {{ $value | humanizeDuration }}
      description: The operator should have renewed the certificate.
      runbook_url: docs/reference/alerts.md#fedwardaggregatorcertificateexpiring

  - alert: FedwardAggregatorStorageLow
    expr: fedward_aggregator_volume_free_bytes / fedward_aggregator_volume_size_bytes < 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The volume of {{ $labels.job_namespace }}/{{ $labels.job_name }} is almost full
      description: '{{ $value | humanizePercentage }} is free. A round needs space for one update per site and the next model.'
      runbook_url: docs/reference/alerts.md#fedwardaggregatorstoragelow

  - alert: FedwardAggregatorStorageFull
    expr: fedward_aggregator_storage_full == 1
    labels: {severity: critical}
    annotations:
      summary: The volume of {{ $labels.job_namespace }}/{{ $labels.job_name }} is full
      description: The aggregator refuses updates and cannot close the round.
      runbook_url: docs/reference/alerts.md#fedwardaggregatorstoragefull

  - alert: FedwardHubOperatorStuck
    expr: |-
      (fedward_operator_queue_age_seconds > 300
        or max by (instance) (fedward_operator_job_condition{reason="OperatorForbidden"}) == 1
        or fedward_operator_synced == 0 and fedward_operator_leading == 1) and on (instance) fedward_operator_build_info{role="hub"}
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The hub operator does not make progress
      description: An object has waited for more than five minutes, a permission is missing, or the caches are incomplete. Running jobs continue.
      runbook_url: docs/reference/alerts.md#fedwardhuboperatorstuck

  - alert: FedwardHubOperatorLeaderless
    expr: max(fedward_operator_leading and on (instance) fedward_operator_build_info{role="hub"}) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The hub operator has no leader
      description: No replica holds the Lease. Running jobs continue; no job is started or restarted.
      runbook_url: docs/reference/alerts.md#fedwardhuboperatorleaderless

  - alert: FedwardHubOperatorMissing
    expr: absent(fedward_operator_build_info{role="hub"})
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The hub operator exports no metrics
      description: The operator is down or Prometheus cannot reach it. Most other hub alerts cannot fire.
      runbook_url: docs/reference/alerts.md#fedwardhuboperatormissing

  - alert: FedwardAggregatorMissing
    expr: |-
      max by (job_namespace, job_name)
        (fedward_operator_job_state{state=~"WaitingFor(Admission|Turn|Repair|Quorum)|Training|Aggregating|Evaluating"}) == 1
        unless on (job_namespace, job_name) fedward_aggregator_round
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The aggregator of {{ $labels.job_namespace }}/{{ $labels.job_name }} exports no metrics
      description: The job is active, but its aggregator is down or Prometheus does not scrape it.
      runbook_url: docs/reference/alerts.md#fedwardaggregatormissing

  # Without it, the dashboard could not tell "no alert" from "no rules".
  - record: fedward:hub_rules:loaded
    expr: vector(1)
