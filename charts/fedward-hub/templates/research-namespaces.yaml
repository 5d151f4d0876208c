{{- include "fedward.checkResearchNamespaces" . }}
{{- $rights := dict "root" . "component" "hub-operator" "name" "fedward-hub-jobs" "account" "fedward-hub" "clusterRole" true }}
{{- $namespaces := include "fedward.researchNamespaces" . | splitList "," }}
# Rights of the operator where it runs jobs.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- include "fedward.metadata" (merge (dict "cluster" true) $rights) | nindent 2 }}
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, create, patch]}
  - {apiGroups: [""], resources: [secrets, services, persistentvolumeclaims], verbs: [list, watch, create, patch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch, create, patch]}
  - {apiGroups: [""], resources: [pods, events], verbs: [list, watch]}
{{- if has "*" $namespaces }}
---
{{ include "fedward.roleBinding" (merge (dict "cluster" true) $rights) }}
{{- else }}
{{- range $name := $namespaces }}
{{- /* A RoleBinding needs its namespace. The chart creates a missing one, and never adopts or deletes one. */}}
{{- $found := lookup "v1" "Namespace" "" $name }}
{{- $owner := dig "metadata" "annotations" (dict) $found }}
{{- $isOwn := and (eq (get $owner "meta.helm.sh/release-name") $.Release.Name) (eq (get $owner "meta.helm.sh/release-namespace") $.Release.Namespace) }}
{{- if and (include "fedward.isInstalled" $) (ne $name $.Release.Namespace) (or $isOwn (not $found)) }}
{{- /* An existing namespace keeps its Pod Security level, because a stricter one could lock out its pods. */}}
{{- $enforce := "pod-security.kubernetes.io/enforce" }}
{{- $security := dict $enforce "restricted" }}
{{- if $found }}{{ $security = pick (dig "metadata" "labels" (dict) $found) $enforce }}{{ end }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $name | quote }}
  {{- /* Without Fedward's labels, by which administrators delete what is left of it. */}}
  labels: {{- merge (dict) ($.Values.commonLabels | default dict) $security | toYaml | nindent 4 }}
  annotations: {{- merge (include "fedward.keep" $ | fromYaml) ($.Values.commonAnnotations | default dict) | toYaml | nindent 4 }}
{{- end }}
---
{{ include "fedward.roleBinding" (merge (dict "namespace" $name) $rights) }}
{{- end }}
{{- end }}
