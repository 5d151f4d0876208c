{{/* Network policies. "fedward.networkPolicy" takes root, component and name; the rules take the chart's context. */}}

{{/* Denies all traffic of a component, except for the rules that follow. */}}
{{- define "fedward.networkPolicy" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "fedward.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "fedward.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
{{- end }}

{{- define "fedward.toDNS" -}}
- ports:
    {{- range .Values.networkPolicy.dnsPorts | default (list 53) }}
    - {protocol: UDP, port: {{ . }}}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  {{- with .Values.networkPolicy.dns }}
  to: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if .Values.openshift }}
- to:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: openshift-dns}}
  ports:
    - {protocol: UDP, port: 5353}
    - {protocol: TCP, port: 5353}
{{- end }}
{{- end }}

{{- define "fedward.toAPIServer" -}}
- ports:
    {{- range .Values.networkPolicy.apiServer.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  {{- /* Without `to`, the rule also applies to nodes in Cilium, whose address blocks do not contain them. */}}
  {{- if not (has "0.0.0.0/0" .Values.networkPolicy.apiServer.cidrs) }}
  to:
    {{- range .Values.networkPolicy.apiServer.cidrs }}
    - ipBlock: {cidr: {{ . | quote }}}
    {{- end }}
  {{- end }}
{{- end }}

{{- define "fedward.fromScrapers" -}}
{{- with .Values.networkPolicy.scrapers }}
- from: {{- toYaml . | nindent 4 }}
  ports:
    - {protocol: TCP, port: 9090}
{{- end }}
{{- end }}
