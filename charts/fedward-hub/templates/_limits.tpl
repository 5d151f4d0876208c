{{/*
Limits that would break a hub of an earlier release. A new installation gets them, and an upgrade keeps what the hub had.
Unless noted, a template takes the chart's context.
*/}}

{{/*
Returns what the ConfigMap fedward-hub records for a setting that the values leave open; takes root, key, new and earlier.
Without a cluster to ask, as in Argo CD, a new hub cannot be told from an earlier one, so it gets the earlier behaviour.
*/}}
{{- define "fedward.recorded" -}}
{{- $record := lookup "v1" "ConfigMap" .root.Release.Namespace "fedward-hub" }}
{{- if $record }}{{ dig "data" .key .earlier $record }}
{{- else if include "fedward.isInstalled" .root }}{{ .new }}
{{- else }}{{ .earlier }}
{{- end }}
{{- end }}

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
{{- if has "*" (.Values.researchNamespaces | default list) }}*
{{- else if .Values.researchNamespaces }}{{ .Values.researchNamespaces | uniq | join "," }}
{{- else }}
  {{- /* Also in a new hub: scripts create their namespaces after the installation, and a backup brings its own. */}}
  {{- include "fedward.recorded" (dict "root" . "key" "researchNamespaces" "new" "*" "earlier" "*") }}
{{- end }}
{{- end }}

{{/* Fails if the values take a namespace from the operator while a job runs there: nothing could stop that job any more. */}}
{{- define "fedward.checkResearchNamespaces" -}}
{{- $wanted := include "fedward.researchNamespaces" . | splitList "," }}
{{- $before := include "fedward.recorded" (dict "root" . "key" "researchNamespaces" "new" "" "earlier" "*") | splitList "," }}
{{- if not (has "*" $wanted) }}
  {{- range include "fedward.namespacesWithJobs" . | splitList "," | compact }}
    {{- if and (not (has . $wanted)) (or (has . $before) (has "*" $before)) }}
      {{- fail (printf "researchNamespaces: the namespace %s has a job that has not ended; add it to the list, or delete that job" .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Returns true or false for a limit that is on in a new hub; takes root, key and the value, which may be null. */}}
{{- define "fedward.switch" -}}
{{- if kindIs "bool" .value }}{{ .value }}
{{- else }}{{ include "fedward.recorded" (dict "root" .root "key" .key "new" "true" "earlier" "false") }}
{{- end }}
{{- end }}

{{- define "fedward.verifiesIsolation" -}}
{{- include "fedward.switch" (dict "root" . "key" "verifyIsolation" "value" .Values.networkPolicy.verify) }}
{{- end }}

{{- define "fedward.fitsStorage" -}}
{{- include "fedward.switch" (dict "root" . "key" "fitStorage" "value" .Values.aggregator.fitStorage) }}
{{- end }}

{{/*
The externalTrafficPolicy of the proxy's Service; nothing leaves it to Kubernetes. A NodePort is Local only on request,
because it then answers only on the nodes that run a proxy.
*/}}
{{- define "fedward.trafficPolicy" -}}
{{- $service := .Values.ingressProxy.service }}
{{- if eq $service.type "LoadBalancer" }}
  {{- $service.externalTrafficPolicy | default (include "fedward.recorded" (dict "root" . "key" "externalTrafficPolicy" "new" "Local" "earlier" "")) }}
{{- else if eq $service.type "NodePort" }}
  {{- $service.externalTrafficPolicy | default "" }}
{{- end }}
{{- end }}

{{/* The most connections from one address; nothing if the proxy sees the nodes' addresses instead of the hospitals'. */}}
{{- define "fedward.connectionLimit" -}}
{{- if eq (include "fedward.trafficPolicy" .) "Local" }}{{ dig "connectionsPerAddress" 512 .Values.ingressProxy | int | default "" }}{{ end }}
{{- end }}
