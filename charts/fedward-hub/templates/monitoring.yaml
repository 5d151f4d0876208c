{{ include "fedward.monitoring" . }}
{{- if .Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "fedward.metadata" (dict "root" . "component" "monitoring" "name" "fedward-aggregators" "labels" .Values.monitoring.labels) | nindent 2 }}
spec:
  selector:
    matchExpressions:
      - {key: fedward.io/component, operator: In, values: [aggregator, tracker]}
  namespaceSelector: {any: true}
  # Anybody who may create pods can label them so. A pod may therefore only report jobs of its own namespace, and only
  # as many series as the largest job has (256 sites with 64 metrics).
  sampleLimit: 30000
  podMetricsEndpoints:
    - port: metrics
      interval: 30s
      # With enforcedNamespaceLabel, Prometheus overwrites the label namespace.
      # The API server would add the default action, which Argo CD can then report as a difference for ever.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_namespace], targetLabel: pod_namespace}
      metricRelabelings:
        - {action: keepequal, sourceLabels: [job_namespace], targetLabel: pod_namespace}
        - {action: labeldrop, regex: pod_namespace}
{{- end }}
