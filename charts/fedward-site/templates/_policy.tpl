{{/* The SitePolicy of the values; takes root, spec and annotations. */}}
{{- define "fedward.policy" -}}
apiVersion: fedward.io/v1alpha1
kind: SitePolicy
metadata: {{- include "fedward.metadata" (dict "root" .root "component" "site-operator" "name" (include "fedward.site" .root) "annotations" .annotations) | nindent 2 }}
spec: {{- toYaml .spec | nindent 2 }}
{{- end }}

{{/*
Sets a spec's approval and privacy.minCases where it has none, and lists those fields; takes spec, approval and minCases.
The API server keeps the defaults with which it first stored a policy, so the chart must write them out.
*/}}
{{- define "fedward.policy.fillIn" -}}
{{- if kindIs "invalid" .spec.approval }}
  {{- $_ := set .spec "approval" .approval }} approval
{{- end }}
{{- $_ := set .spec "privacy" (.spec.privacy | default dict) }}
{{- if kindIs "invalid" .spec.privacy.minCases }}
  {{- $_ := set .spec.privacy "minCases" .minCases }} privacy.minCases
{{- end }}
{{- end }}

{{/* Fails unless each dataset has a budget for patients, or may release exact results; takes the spec. */}}
{{- define "fedward.policy.requireChoice" -}}
{{- $budgeted := dict }}
{{- range .datasets }}
  {{- if or $.privacy.patientBudget (.privacy).patientBudget }}{{ $_ := set $budgeted (toString .name) true }}{{ end }}
{{- end }}
{{- /* Datasets with the same patients share a budget, also through a third one. */}}
{{- range .datasets }}
  {{- range $.datasets }}
    {{- $pair := list (toString .name) (toString .samePatientsAs) }}
    {{- if and .samePatientsAs (or (hasKey $budgeted (first $pair)) (hasKey $budgeted (last $pair))) }}
      {{- range $pair }}{{ $_ := set $budgeted . true }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $lacking := list }}
{{- range .datasets }}
  {{- $own := (.privacy).exactResults }}
  {{- $isExact := ternary $.privacy.exactResults $own (kindIs "invalid" $own) }}
  {{- if not (or $isExact (hasKey $budgeted (toString .name))) }}{{ $lacking = append $lacking .name }}{{ end }}
{{- end }}
{{- with $lacking }}
  {{- fail (include "fedward.policy.choices" .) }}
{{- end }}
{{- end }}

{{- define "fedward.policy.choices" -}}
Choose how the patients of {{ join ", " . }} are protected. Add one of these lines under policy.privacy, or under a dataset's own privacy:

  patientBudget: {epsilon: 3}
    Every hospital in a job with this dataset then trains and scores with noise, which costs all of them accuracy.
    Earlier training without noise has already spent any budget.

  exactResults: true
    Models and scores leave without noise, so you rely on their recipients not to work out facts about single patients.
{{- end }}

{{/* The schema of a policy's spec, as JSON; takes the chart's context. */}}
{{- define "fedward.policy.schema" -}}
{{- $definition := .Subcharts.common.Files.Get "files/crds/sitepolicies.yaml" | fromYaml }}
{{- toJson (first $definition.spec.versions).schema.openAPIV3Schema.properties.spec }}
{{- end }}

{{/*
Adds the schema's defaults to the items of each list that is applied as a whole; takes schema, value and isAtomic.
The API server would add them, which Argo CD can then report as a difference for ever.
*/}}
{{- define "fedward.policy.addDefaults" -}}
{{- if kindIs "map" .value }}
  {{- range $key, $field := .schema.properties }}
    {{- if hasKey $.value $key }}
      {{- include "fedward.policy.addDefaults" (dict "schema" $field "value" (index $.value $key) "isAtomic" $.isAtomic) }}
    {{- else if and $.isAtomic (hasKey $field "default") }}
      {{- $_ := set $.value $key $field.default }}
    {{- end }}
  {{- end }}
{{- else if and (kindIs "slice" .value) .schema.items }}
  {{- $isAtomic := or .isAtomic (ne (get .schema "x-kubernetes-list-type") "map") }}
  {{- range .value }}
    {{- include "fedward.policy.addDefaults" (dict "schema" $.schema.items "value" . "isAtomic" $isAtomic) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Returns text if Helm's update would leave a live policy that differs from the values; takes the chart's context.

Without server-side apply, Helm patches a custom resource by the difference of two manifests, and never looks at the live
one. That is right only if the last revision had the policy in its manifest, and the live policy is still that one. It
is not after the first installation, a reinstallation, a failed upgrade or an edit by hand.
*/}}
{{- define "fedward.policy.needsReplacing" -}}
{{- with lookup "fedward.io/v1alpha1" "SitePolicy" .Release.Namespace (include "fedward.site" .) }}
  {{- $isServerSide := and .metadata.managedFields (not (hasPrefix "v3." $.Capabilities.HelmVersion.Version)) }}
  {{- range .metadata.managedFields }}
    {{- if and (ne .operation "Apply") (not .subresource) }}{{ $isServerSide = false }}{{ end }}
  {{- end }}

  {{- $applied := dig "annotations" "fedward.io/applied" "{}" .metadata | fromJson }}
  {{- if $applied.policy }}
    {{- /* Up to 0.12, the chart left these two to the API server. */}}
    {{- $_ := include "fedward.policy.fillIn" (dict "spec" $applied.policy "approval" "automatic" "minCases" 0) }}
  {{- end }}
  {{- $last := sub $.Release.Revision 1 }}
  {{- $recordName := printf "sh.helm.release.v1.%s.v%d" $.Release.Name $last }}
  {{- $record := lookup "v1" "Secret" $.Release.Namespace $recordName }}
  {{- if and (not $record) (not $isServerSide) (eq (int64 $applied.revision) $last) }}
    {{- /* By default, Flux keeps Helm's records beside the HelmRelease. It labels all objects but hooks with that namespace. */}}
    {{- $operator := lookup "apps/v1" "Deployment" $.Release.Namespace "fedward-site-operator" }}
    {{- with dig "metadata" "labels" "helm.toolkit.fluxcd.io/namespace" "" $operator }}
      {{- $record = lookup "v1" "Secret" . $recordName }}
    {{- end }}
  {{- end }}
  {{- $isOfLast := and (eq (int64 $applied.revision) $last) (eq (dig "metadata" "labels" "status" "" $record) "deployed") }}
  {{- $isPatchable := and $isOfLast (not (include "fedward.policy.differences" (dict "root" $ "live" .spec "wanted" $applied.policy "isStored" true))) }}

  {{- if not (or $isServerSide $isPatchable) }}
    {{- include "fedward.policy.differences" (dict "root" $ "live" .spec "wanted" $.Values.policy) }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Lists the fields in which a live spec differs from a wanted one with its defaults; takes root, live and wanted. Unless
isStored is true, it fails on a wanted field that the API server would drop with no more than a warning.
*/}}
{{- define "fedward.policy.differences" -}}
{{- $schema := include "fedward.policy.schema" .root | fromJson }}
{{- include "fedward.policy.compare" (dict "path" "policy" "schema" $schema "live" .live "wanted" .wanted "isStored" .isStored) }}
{{- end }}

{{- define "fedward.policy.compare" -}}
{{- $wanted := ternary .schema.default .wanted (kindIs "invalid" .wanted) }}
{{- if kindIs "map" $wanted }}
  {{- $live := ternary .live (dict) (kindIs "map" .live) }}
  {{- if not (kindIs "map" .live) }} {{ .path }}{{ end }}
  {{- $known := .schema.properties | default dict }}
  {{- $isClosed := and $known (not (index .schema "x-kubernetes-preserve-unknown-fields")) }}
  {{- range $key := concat (keys $wanted) (keys $live) | uniq | sortAlpha }}
    {{- $path := printf "%s.%s" $.path $key }}
    {{- if and $isClosed (not $.isStored) (not (hasKey $known $key)) (not (kindIs "invalid" (index $wanted $key))) }}
      {{- fail (printf "%s: a policy has no such field, so it would have no effect; the fields here are %s" $path (keys $known | sortAlpha | join ", ")) }}
    {{- end }}
    {{- $schema := index $known $key | default dict }}
    {{- include "fedward.policy.compare" (dict "path" $path "schema" $schema "live" (index $live $key) "wanted" (index $wanted $key) "isStored" $.isStored) }}
  {{- end }}
{{- else if kindIs "slice" $wanted }}
  {{- $isAsLong := and (kindIs "slice" .live) (eq (len .live) (len $wanted)) }}
  {{- if not $isAsLong }} {{ .path }}{{ end }}
  {{- range $index, $item := $wanted }}
    {{- $each := dict "path" (printf "%s[%d]" $.path $index) "schema" ($.schema.items | default dict) "wanted" $item "isStored" $.isStored }}
    {{- if $isAsLong }}{{ $_ := set $each "live" (index $.live $index) }}{{ end }}
    {{- include "fedward.policy.compare" $each }}
  {{- end }}
{{- else if ne (toJson .live) (toJson $wanted) }} {{ .path }}
{{- end }}
{{- end }}
