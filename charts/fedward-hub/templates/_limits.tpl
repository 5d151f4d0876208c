{{/* What the hub's operator and proxy are limited to. Each template takes the chart's context. */}}

{{/* The namespaces with a planned job that has not ended, with commas, unless they are being deleted. */}}
{{- define "fedward.namespacesWithJobs" -}}
{{- $found := list }}
{{- if .Capabilities.APIVersions.Has "fedward.io/v1alpha1/FederatedJob" }}
  {{- range (lookup "fedward.io/v1alpha1" "FederatedJob" "" "").items }}
    {{- if and (.status).planDigest (not (.status).completionTime) }}{{ $found = append $found .metadata.namespace }}{{ end }}
  {{- end }}
{{- end }}
{{- $active := list }}
{{- range uniq $found }}
  {{- if eq (lookup "v1" "Namespace" "" . | dig "status" "phase" "") "Active" }}{{ $active = append $active . }}{{ end }}
{{- end }}
{{- join "," $active }}
{{- end }}

{{/* The namespaces in which the operator runs jobs, with commas, or * for all. */}}
{{- define "fedward.researchNamespaces" -}}
{{- $listed := .Values.researchNamespaces | default (list "research") }}
{{- if has "*" $listed }}*{{ else }}{{ $listed | uniq | join "," }}{{ end }}
{{- end }}

{{/* Fails if the values take a namespace from the operator while a job runs there: nothing could stop that job any more. */}}
{{- define "fedward.checkResearchNamespaces" -}}
{{- $wanted := include "fedward.researchNamespaces" . | splitList "," }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace "fedward-hub" }}
{{- if and $installed (not (has "*" $wanted)) }}
  {{- $before := dig "data" "researchNamespaces" "*" $installed | splitList "," }}
  {{- range include "fedward.namespacesWithJobs" . | splitList "," | compact }}
    {{- if and (not (has . $wanted)) (or (has . $before) (has "*" $before)) }}
      {{- fail (printf "researchNamespaces: the namespace %s has a job that has not ended; add it to the list, or delete that job" .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The addresses that may reach the proxy's load balancer, and through it this cluster's API server. */}}
{{- define "fedward.sourceRanges" -}}
{{- with .Values.ingressProxy.service.loadBalancerSourceRanges }}{{ toYaml . }}
{{- else }}
  {{- fail "ingressProxy.service.loadBalancerSourceRanges: list the hospitals' public addresses, for example [192.0.2.0/24], because whoever reaches the load balancer also reaches this cluster's API server. If your firewall sets that limit, write [0.0.0.0/0]" }}
{{- end }}
{{- end }}

{{/*
The externalTrafficPolicy of the proxy's Service; nothing leaves it to Kubernetes. A NodePort is Local only on request,
because it then answers only on the nodes that run a proxy.
*/}}
{{- define "fedward.trafficPolicy" -}}
{{- $service := .Values.ingressProxy.service }}
{{- if eq $service.type "LoadBalancer" }}
  {{- $service.externalTrafficPolicy | default "Local" }}
{{- else if eq $service.type "NodePort" }}
  {{- $service.externalTrafficPolicy | default "" }}
{{- end }}
{{- end }}

{{/* The most connections from one address; nothing if the proxy sees the nodes' addresses instead of the hospitals'. */}}
{{- define "fedward.connectionLimit" -}}
{{- if eq (include "fedward.trafficPolicy" .) "Local" }}{{ .Values.ingressProxy.connectionsPerAddress | int | default "" }}{{ end }}
{{- end }}
