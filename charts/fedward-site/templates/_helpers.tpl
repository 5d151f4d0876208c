{{- define "fedward.site" -}}
{{- required "site: name the hospital; use the file that `fedward invite` printed: -f north.yaml" .Values.site }}
{{- end }}

{{- define "fedward.federation" -}}
{{- required "federation: name the federation's domain; it is in the file that `fedward invite` printed" .Values.federation }}
{{- end }}

{{- define "fedward.hubAddress" -}}
{{- required "hub.address: name the hub's host:port; it is in the file that `fedward invite` printed" .Values.hub.address }}
{{- end }}

{{/*
The claim of one of the gateway's volumes; takes root and volume. Fails if the values merely omit the claim that is in use,
as when it was given with --set: the gateway would lose its privacy ledger or its audit log.
*/}}
{{- define "fedward.gatewayClaim" -}}
{{- $named := (index .root.Values.gateway .volume).existingClaim }}
{{- $own := printf "fedward-gateway-%s" .volume }}
{{- $namespace := .root.Release.Namespace }}
{{- if not $named }}
  {{- range lookup "apps/v1" "Deployment" $namespace "fedward-gateway" | dig "spec" "template" "spec" "volumes" list }}
    {{- $used := dig "persistentVolumeClaim" "claimName" $own . }}
    {{- if and (eq .name $.volume) (ne $used $own) }}
      {{- $cause := printf "the gateway's records are on the claim %s, which your values no longer name, so nothing was changed" $used }}
      {{- $remedy := printf "Copy it, and every other setting that your files lack, from: helm get values %s -n %s" $.root.Release.Name $namespace }}
      {{- fail (printf "gateway.%s.existingClaim: %s. %s. To change the volume on purpose, name the new claim" $.volume $cause $remedy) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $named | default $own | quote }}
{{- end }}

{{/* The proxy's address with its port, which is 80 if the address names none. */}}
{{- define "fedward.proxyURL" -}}
{{- with .Values.proxy.url }}
  {{- if regexMatch ":[0-9]+/?$" . }}{{ . }}{{ else }}{{ trimSuffix "/" . }}:80{{ end }}
{{- end }}
{{- end }}

{{- define "fedward.proxyEnv" -}}
{{- if or .Values.proxy.url .Values.proxy.existingSecret }}
# In lower case, because gRPC reads no other.
- name: https_proxy
  {{- if .Values.proxy.existingSecret }}
  valueFrom: {secretKeyRef: {name: {{ quote .Values.proxy.existingSecret }}, key: HTTPS_PROXY}}
  {{- else }}
  value: {{ include "fedward.proxyURL" . | quote }}
  {{- end }}
# Kubernetes inserts the address of the API server.
- name: no_proxy
  {{- $direct := list "localhost" "127.0.0.1" ".svc" "$(KUBERNETES_SERVICE_HOST)" }}
  {{- with .Values.clusterDomain }}{{ $direct = append $direct (print "." .) }}{{ end }}
  value: {{ concat $direct (.Values.proxy.noProxy | default list) | join "," | quote }}
{{- end }}
{{- end }}

{{/* The hub, or the hospital's proxy in front of it. */}}
{{- define "fedward.toHub" -}}
{{- $port := .Values.networkPolicy.hub.port }}
{{- if not $port }}
  {{- if .Values.proxy.existingSecret }}
    {{- fail "networkPolicy.hub.port: set the proxy's port, because its address is in a Secret" }}
  {{- end }}
  {{- $address := include "fedward.proxyURL" . | default (include "fedward.hubAddress" .) }}
  {{- $port = regexFind "[0-9]+$" (trimSuffix "/" $address) }}
{{- end -}}
- to:
    {{- range .Values.networkPolicy.hub.cidrs }}
    - ipBlock: {cidr: {{ . | quote }}}
    {{- end }}
  ports:
    - {protocol: TCP, port: {{ int $port }}}
# A hub in the same cluster: network policies apply to the pods behind its Service.
- to:
    - namespaceSelector: {}
      podSelector: {matchLabels: {fedward.io/component: ingress-proxy}}
  ports:
    - {protocol: TCP, port: 8443}
{{- end }}
