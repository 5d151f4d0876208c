{{- define "fedward.domain" -}}
{{- required "domain: name the federation in your values file, for example fed.example.org" .Values.domain }}
{{- end }}

{{- define "fedward.address" -}}
{{ .Values.ingressProxy.host | default (include "fedward.domain" .) }}:{{ .Values.ingressProxy.port }}
{{- end }}

{{/* An installed Service named fedward-door keeps that name, because a new Service would get another public address. */}}
{{- define "fedward.serviceName" -}}
{{- if .Values.ingressProxy.service.name }}{{ .Values.ingressProxy.service.name }}
{{- else if lookup "v1" "Service" .Release.Namespace "fedward-door" }}fedward-door
{{- else }}fedward-ingress-proxy
{{- end }}
{{- end }}

{{- define "fedward.servicePort" -}}
{{ .Values.ingressProxy.service.port | default .Values.ingressProxy.port }}
{{- end }}

{{- define "fedward.authoritySecret" -}}
{{ .Values.authority.existingSecret | default "fedward-authority" }}
{{- end }}

{{/* Aggregators run in the namespaces of their jobs. */}}
{{- define "fedward.toAggregators" -}}
- to:
    - namespaceSelector: {}
      podSelector: {matchLabels: {fedward.io/component: aggregator}}
  ports:
    - {protocol: TCP, port: 8443}
{{- end }}

{{/* A job chooses the address that its tracker connects to, so TCP on a DNS port must not be open to any address. */}}
{{- define "fedward.trackerToDNS" -}}
{{- $rules := list }}
{{- range include "fedward.toDNS" . | fromYamlArray }}
  {{- if .to }}
    {{- $rules = append $rules . }}
  {{- else }}
    {{- $udp := list }}
    {{- range .ports }}{{ if eq .protocol "UDP" }}{{ $udp = append $udp . }}{{ end }}{{ end }}
    {{- $system := dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" "kube-system")) }}
    {{- $rules = concat $rules (list (dict "ports" $udp) (dict "to" (list $system) "ports" .ports)) }}
  {{- end }}
{{- end }}
{{- toYaml $rules }}
{{- end }}

{{- define "fedward.toTrackingServers" -}}
- to: {{- toYaml .Values.tracking.servers | nindent 4 }}
  ports:
    {{- range .Values.tracking.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
{{- end }}
