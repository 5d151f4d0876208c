{{- define "fedward.domain" -}}
{{- required "domain: name the federation, for example --set domain=fed.example.org" .Values.domain }}
{{- end }}

{{- define "fedward.address" -}}
{{ .Values.ingressProxy.host | default (include "fedward.domain" .) }}:{{ .Values.ingressProxy.port }}
{{- end }}

{{- define "fedward.serviceName" -}}
{{ coalesce .Values.ingressProxy.service.name (include "fedward.deprecated.serviceName" .) "fedward-ingress-proxy" }}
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

{{- define "fedward.toTrackingServers" -}}
- to: {{- toYaml .Values.tracking.servers | nindent 4 }}
  ports:
    {{- range .Values.tracking.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
{{- end }}
