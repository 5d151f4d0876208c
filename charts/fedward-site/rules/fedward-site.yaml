# Alert rules for Prometheus. docs/reference/alerts.md has a runbook entry for each alert.
# Every aggregation keeps the label namespace, so that a site gets no alert of another site in its cluster.
groups:
- name: fedward-site
  rules:
  - alert: FedwardHubUnreachable
    expr: fedward_operator_hub_connected == 0 and on (instance) fedward_operator_build_info{role="site"}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The site cannot reach the hub
      description: The site operator has been disconnected from the hub for ten minutes.
      runbook_url: docs/reference/alerts.md#fedwardhubunreachable

  - alert: FedwardGatewayDisconnected
    expr: fedward_gateway_hub_connected == 0 and on (job_namespace, job_name, site) fedward_gateway_attending == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The gateway is disconnected from {{ $labels.job_namespace }}/{{ $labels.job_name }}
      description: A trainer is active, but the gateway cannot reach the aggregator. Updates are kept and sent later.
      runbook_url: docs/reference/alerts.md#fedwardgatewaydisconnected

  - alert: FedwardApprovalPending
    expr: max by (namespace, job_namespace, job_name, site) (fedward_operator_site_job_reason{reason="ApprovalPending"}) == 1
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.job_namespace }}/{{ $labels.job_name }} waits for your approval'
      description: >-
        The job does not run here until a person approves it. To see what it would do, run:
        fedward review {{ $labels.job_namespace }}/{{ $labels.job_name }} -n {{ or $labels.namespace "NAMESPACE" }}
      runbook_url: docs/reference/alerts.md#fedwardapprovalpending

  - alert: FedwardTrainerFailed
    # A failed SiteJob stays until its job is deleted, so it counts for one day only.
    # The reasons that are left out mean that the hub has ended the job or its attempt.
    expr: |-
      max by (namespace, job_namespace, job_name, site, site_job, reason) (
        fedward_operator_site_job_reason{state="Failed",reason!~"QuorumLost|MasksLost|DeadlineExceeded|Cancelled|OldAttempt"}
      ) == 1
        unless on (site, site_job) (
          last_over_time(fedward_operator_site_job_reason{state="Failed"}[6h] offset 1d)
            unless on (site, site_job) max_over_time(fedward_operator_site_job_reason{state!="Failed"}[1d])
        )
    labels: {severity: warning}
    annotations:
      summary: 'The trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} has failed: {{ $labels.reason }}'
      description: >-
        The site takes no further part in the job until a person acts. To see the cause, run:
        kubectl describe sjob {{ $labels.site_job }} -n {{ or $labels.namespace "NAMESPACE" }}
      runbook_url: docs/reference/alerts.md#fedwardtrainerfailed

  - alert: FedwardTrainerStuck
    # Heartbeats continue while a training program hangs, so this looks at the processed cases.
    expr: |-
      changes(fedward_trainer_cases_total[5m]) == 0
        and on (job_namespace, job_name, site) fedward_trainer_stage{stage="train"} == 1
        and on (job_namespace, job_name, site) fedward_gateway_attending == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} does not make progress
      description: The trainer has reported no further case for 15 minutes.
      runbook_url: docs/reference/alerts.md#fedwardtrainerstuck

  - alert: FedwardTrainerWaitsForData
    # The ratio has no value between rounds.
    expr: |-
      avg_over_time(fedward_trainer_data_wait_ratio[15m]) > 0.5
        and on (job_namespace, job_name, site) fedward_gateway_attending == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} mostly waits for data
      description: It waits for {{ $value | humanizePercentage }} of its training time. If its log warns of the cache, raise stateVolume.size. Otherwise give it more cores or a faster disk.
      runbook_url: docs/reference/alerts.md#fedwardtrainerwaitsfordata

  - alert: FedwardTrainerMostlyIdle
    # A program that reports no cases does not report its stages either. The label stage names the largest other part.
    # Instead of `for`, which would start again whenever that label changes, most of the window must have been observed.
    expr: |-
      topk by (namespace, job_namespace, job_name, site) (1,
        sum by (namespace, job_namespace, job_name, site, stage) (rate(fedward_trainer_stage_seconds_total{stage!="train"}[2h]))
      )
        and on (job_namespace, job_name, site)
          sum by (namespace, job_namespace, job_name, site) (rate(fedward_trainer_stage_seconds_total{stage!="train"}[2h]))
            / (sum by (namespace, job_namespace, job_name, site) (rate(fedward_trainer_stage_seconds_total[2h])) > 0.9) > 0.5
        and on (job_namespace, job_name, site) increase(fedward_trainer_cases_total[2h]) > 0
        and on (job_namespace, job_name, site) fedward_gateway_attending == 1
    labels: {severity: warning}
    annotations:
      summary: The trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} trains less than half of the time
      description: >-
        In the last two hours, {{ $value | humanizePercentage }} of the time went to
        {{ if eq $labels.stage "load" }}loading scans. If the trainer's log warns of the cache, raise stateVolume.size, and otherwise limits.cpu.
        {{- else if eq $labels.stage "evaluate" }}scoring. Raise limits.cpu and limits.memory, or ask the researcher to raise evaluation.every.
        {{- else if eq $labels.stage "wait" }}waiting for the hub and other sites. Ask the researcher to look at the slowest site.
        {{- else if eq $labels.stage "gpu-busy" }}waiting for the GPU. End the other programs that hold its memory.
        {{- else }}transfers. Raise the policy's bandwidth, or ask the researcher for transport.encoding int8 or more training.localSteps.
        {{- end }}
      runbook_url: docs/reference/alerts.md#fedwardtrainermostlyidle

  - alert: FedwardTrainerNodeUnreachable
    expr: max by (namespace, job_namespace, job_name, site) (fedward_operator_site_job_state{state="NodeUnreachable"}) == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The node of the trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} is unreachable
      description: Start the node, or make sure that it is off and run kubectl taint node NODE node.kubernetes.io/out-of-service=nodeshutdown:NoExecute. kubectl describe sjob names the node.
      runbook_url: docs/reference/alerts.md#fedwardtrainernodeunreachable

  - alert: FedwardTrainerWaiting
    # A pool that scales from zero may take 15 minutes.
    expr: |-
      max by (namespace, job_namespace, job_name, site, state) (
        fedward_operator_site_job_state{state=~"Unschedulable|GpuUnschedulable|InsufficientCpu|InsufficientMemory|TaintNotTolerated|NodeUnavailable|VolumePending|VolumeNotAttached|VolumeNotMounted|ImagePullFailed|ContainerCannotStart|QuotaExceeded|AdmissionRefused|NotCreated"}
      ) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: 'The trainer of {{ $labels.job_namespace }}/{{ $labels.job_name }} does not start: {{ $labels.state }}'
      description: The pod has waited for 15 minutes. kubectl describe sjob names the cause and the remedy.
      runbook_url: docs/reference/alerts.md#fedwardtrainerwaiting

  - alert: FedwardGatewayRefusalsRising
    # FedwardGatewayDisconnected covers HubUnreachable. Without a valid job token, the job labels are empty.
    expr: |-
      sum by (namespace, job_namespace, job_name, site, reason) (
        last_over_time(fedward_gateway_refusals_total{reason!="HubUnreachable"}[6h]) unless last_over_time(fedward_gateway_refusals_total{reason!="HubUnreachable"}[6h] offset 6h)
        or round(increase(fedward_gateway_refusals_total{reason!="HubUnreachable"}[6h]))
      ) >= 3
    labels: {severity: warning}
    annotations:
      summary: 'Requests of {{ $labels.job_namespace }}/{{ $labels.job_name }} are refused: {{ $labels.reason }}'
      description: The gateway or the hub refused {{ $value }} requests within six hours.
      runbook_url: docs/reference/alerts.md#fedwardgatewayrefusalsrising

  - alert: FedwardBudgetNearlySpent
    # The last values bridge a restart. After an update without a guarantee, a budget lets none leave.
    # The gateway's budgets count only without the operator's: it may not have recorded the newest policy.
    expr: |-
      clamp_max(
        (1e9 * (max by (namespace, site, dataset, unit) (last_over_time(fedward_gateway_unbounded[15m])) == 1)
          or max by (namespace, site, dataset, unit) (last_over_time(fedward_gateway_spent_epsilon[15m])))
        / (max by (namespace, site, dataset, unit) (fedward_operator_policy_budget_epsilon)
          or on (site) max by (namespace, site, dataset, unit) (fedward_gateway_budget_epsilon)),
      1) > 0.9
    labels: {severity: warning}
    annotations:
      summary: The privacy budget of {{ $labels.dataset }} is almost spent
      description: '{{ $value | humanizePercentage }} is spent. When the budget is spent, no update trained on this dataset leaves the site.'
      runbook_url: docs/reference/alerts.md#fedwardbudgetnearlyspent

  - alert: FedwardLedgerBehind
    # If the audit log was restored too, only Prometheus remembers the ledger as it was.
    expr: |-
      max by (namespace, site) (fedward_gateway_uncharged_rounds) > 0
        or max by (site) (max_over_time(fedward_gateway_ledger_entries[7d])) - on (site) group_right () max by (namespace, site) (fedward_gateway_ledger_entries) > 0
    labels: {severity: critical}
    annotations:
      summary: The privacy ledger has lost {{ $value }} entries
      description: The gateway's state was lost or restored from a backup. The spent budget that it reports may be too low.
      runbook_url: docs/reference/alerts.md#fedwardledgerbehind

  - alert: FedwardGatewayClosed
    expr: max by (namespace, site) (fedward_gateway_closed) == 1
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The gateway sends nothing until a person acts
      description: Its audit log is damaged, full or missing, or the site was restored. fedward audit status names the cause and the remedy.
      runbook_url: docs/reference/alerts.md#fedwardgatewayclosed

  - alert: FedwardSiteCertificateExpiring
    expr: fedward_operator_membership_not_after_timestamp_seconds - time() < 7 * 86400
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The site certificate expires in {{ $value | humanizeDuration }}
      description: Renewal is overdue, unless the hub sets a short sites.certificateLife. After expiry the site cannot take part in jobs. If its token expires too, it needs a new invitation.
      runbook_url: docs/reference/alerts.md#fedwardsitecertificateexpiring

  - alert: FedwardGatewayCertificateExpiring
    expr: fedward_gateway_certificate_not_after_timestamp_seconds - time() < 7 * 86400
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The gateway's certificate expires in {{ $value | humanizeDuration }}
      description: The gateway has not loaded a renewed certificate. After expiry the site cannot take part in jobs.
      runbook_url: docs/reference/alerts.md#fedwardgatewaycertificateexpiring

  - alert: FedwardGatewayStorageLow
    expr: fedward_gateway_volume_free_bytes / fedward_gateway_volume_size_bytes < 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The gateway volume {{ $labels.volume }} is almost full
      description: '{{ $value | humanizePercentage }} is free. No update leaves the site when the volume is full.'
      runbook_url: docs/reference/alerts.md#fedwardgatewaystoragelow

  - alert: FedwardPolicyNotReady
    expr: fedward_operator_policy_ready == 0 and on (instance) fedward_operator_build_info{role="site"}
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The SitePolicy is not ready
      description: The site has no valid SitePolicy, or several. It admits no jobs, and stops running trainers until that is fixed.
      runbook_url: docs/reference/alerts.md#fedwardpolicynotready

  - alert: FedwardSiteOperatorStuck
    # Objects of kind Mirror wait while the hub is unreachable: FedwardHubUnreachable covers that.
    expr: |-
      (fedward_operator_queue_age_seconds > 300
          unless on (instance, kind) (fedward_operator_queue_age_seconds{kind="Mirror"}
            and on (instance) fedward_operator_hub_connected == 0)
        or fedward_operator_synced == 0 and fedward_operator_leading == 1) and on (instance) fedward_operator_build_info{role="site"}
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The site operator does not make progress
      description: An object has waited for more than five minutes, or the caches are incomplete. Running trainers continue, even if their job is declined or the policy changes.
      runbook_url: docs/reference/alerts.md#fedwardsiteoperatorstuck

  - alert: FedwardSiteOperatorMissing
    # Names the site if its gateway is scraped.
    expr: |-
      max by (namespace, site) (fedward_gateway_build_info) unless on (site) fedward_operator_build_info{role="site"}
        or on () absent(fedward_operator_build_info{role="site"})
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The site operator exports no metrics
      description: The operator is down or Prometheus cannot reach it.
      runbook_url: docs/reference/alerts.md#fedwardsiteoperatormissing

  - alert: FedwardGatewayMissing
    # Names the site if its operator is scraped.
    expr: |-
      max by (namespace, site) (fedward_operator_build_info{role="site"}) unless on (site) fedward_gateway_build_info
        or on () absent(fedward_gateway_build_info)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The gateway exports no metrics
      description: The gateway is down or Prometheus cannot reach it. If it is down, no job can exchange models.
      runbook_url: docs/reference/alerts.md#fedwardgatewaymissing
