{{/*
Prometheus's template for an alert's label namespace, by which an AlertmanagerConfig routes; takes the chart's context.
At the hub, an alert about a job belongs to the job's namespace. An alert without any gets that of the release.
*/}}
{{- define "fedward.alertNamespace" -}}
{{- $ofJob := ternary "$labels.job_namespace " "" (eq .Chart.Name "fedward-hub") }}
{{- printf "{{ or $labels.namespace %s%q }}" $ofJob .Release.Namespace }}
{{- end }}

{{/*
Objects for the Prometheus Operator and Grafana; takes the chart's context.
The alert rules are the files in rules/, the dashboards those in dashboards/.
*/}}
{{- define "fedward.monitoring" -}}
{{- if .Values.monitoring.enabled }}
{{- $monitoring := dict "root" . "component" "monitoring" "name" .Chart.Name "labels" .Values.monitoring.labels }}
{{- if and (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor")) (include "fedward.isInstalled" .) }}
  {{- fail "monitoring.enabled: this cluster has no Prometheus Operator; install it first, or set monitoring.enabled=false" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "fedward.metadata" $monitoring | nindent 2 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .Chart.Name }}
      app.kubernetes.io/instance: {{ quote .Release.Name }}
  endpoints:
    - {port: metrics, interval: 30s}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "fedward.metadata" $monitoring | nindent 2 }}
spec:
  groups:
    {{- range $path, $_ := .Files.Glob "rules/*.yaml" }}
    {{- $rules := $.Files.Get $path }}
    {{- with $.Values.monitoring.runbookUrl }}
      {{- $rules = replace "runbook_url: " (printf "runbook_url: %s/" (trimSuffix "/" .)) $rules }}
    {{- end }}
    {{- $groups := (fromYaml $rules).groups }}
    {{- range $groups }}
      {{- range .rules }}
        {{- if .alert }}
          {{- $_ := set .labels "namespace" (include "fedward.alertNamespace" $) }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- toYaml $groups | nindent 4 }}
    {{- end }}
{{- $dashboard := dict "root" . "component" "monitoring" "labels" (dict "grafana_dashboard" "1") }}
{{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "fedward.metadata" (set $dashboard "name" (printf "%s-dashboard-%s" $.Chart.Name (base $path | trimSuffix ".json"))) | nindent 2 }}
data:
  {{- /* Grafana's sidecar writes the keys of all charts into one folder. */}}
  fedward-{{ base $path }}: | {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
