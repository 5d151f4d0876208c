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

{{/* The namespaces of the cluster's jobs, with commas; takes root and onlyUnfinished, which means planned and not ended. */}}
{{- define "fedward.namespacesWithJobs" -}}
{{- $found := list }}
{{- if .root.Capabilities.APIVersions.Has "fedward.io/v1alpha1/FederatedJob" }}
  {{- range (lookup "fedward.io/v1alpha1" "FederatedJob" "" "").items }}
    {{- $isUnfinished := and (.status).planDigest (not (.status).completionTime) }}
    {{- if or $isUnfinished (not $.onlyUnfinished) }}{{ $found = append $found .metadata.namespace }}{{ end }}
  {{- end }}
{{- end }}
{{- $found | uniq | join "," }}
{{- end }}

{{/* The namespaces in which the operator runs jobs, with commas, or * for all. */}}
{{- define "fedward.researchNamespaces" -}}
{{- if has "*" (.Values.researchNamespaces | default list) }}*
{{- else if .Values.researchNamespaces }}{{ .Values.researchNamespaces | uniq | join "," }}
{{- else }}
  {{- /* A hub that is installed again continues with the jobs of its predecessor. */}}
  {{- $used := include "fedward.namespacesWithJobs" (dict "root" .) | splitList "," }}
  {{- $new := prepend $used "research" | compact | uniq | join "," }}
  {{- include "fedward.recorded" (dict "root" . "key" "researchNamespaces" "new" $new "earlier" "*") }}
{{- end }}
{{- end }}

{{/* Fails if the values take a namespace from the operator while a job runs there: nothing could stop that job any more. */}}
{{- define "fedward.checkResearchNamespaces" -}}
{{- $wanted := include "fedward.researchNamespaces" . | splitList "," }}
{{- $before := include "fedward.recorded" (dict "root" . "key" "researchNamespaces" "new" "" "earlier" "*") | splitList "," }}
{{- if not (has "*" $wanted) }}
  {{- range include "fedward.namespacesWithJobs" (dict "root" . "onlyUnfinished" true) | splitList "," | compact }}
    {{- if and (not (has . $wanted)) (or (has . $before) (has "*" $before)) }}
      {{- fail (printf "researchNamespaces: the namespace %s has a job that has not ended; add it to the list, or delete that job" .) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
