{{- if .Values.networkPolicy.enabled }}
{{- $operator := dict "root" . "component" "site-operator" "name" "fedward-site-operator" }}
{{- $gateway := dict "root" . "component" "gateway" "name" "fedward-gateway" }}
{{ include "fedward.networkPolicy" $operator }}
  ingress:
    {{- include "fedward.fromScrapers" . | nindent 4 }}
  egress:
    {{- include "fedward.toDNS" . | nindent 4 }}
    {{- include "fedward.toAPIServer" . | nindent 4 }}
    # The gateway writes decisions and releases of statistics to the audit log.
    - to:
        - podSelector: {matchLabels: {fedward.io/component: gateway}}
      ports:
        - {protocol: TCP, port: 8443}
    {{- include "fedward.toHub" . | nindent 4 }}
---
{{ include "fedward.networkPolicy" $gateway }}
  ingress:
    - from:
        - podSelector: {matchLabels: {fedward.io/component: trainer}}
        - podSelector: {matchLabels: {fedward.io/component: site-operator}}
      ports:
        - {protocol: TCP, port: 8443}
    {{- include "fedward.fromScrapers" . | nindent 4 }}
  egress:
    {{- include "fedward.toDNS" . | nindent 4 }}
    {{- include "fedward.toHub" . | nindent 4 }}
{{- end }}
