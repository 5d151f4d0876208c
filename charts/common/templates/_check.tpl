{{/* The pod of `helm test`, which reads status conditions in its namespace; takes root, name and resources. */}}
{{- define "fedward.check" -}}
{{- $check := dict "root" .root "component" "check" "name" .name }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" $check | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "fedward.metadata" $check | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [deployments], verbs: [list]}
  - {apiGroups: [fedward.io], resources: [{{ .resources }}], verbs: [list]}
  - {apiGroups: [""], resources: [services], verbs: [list]}
---
{{ include "fedward.roleBinding" $check }}
{{- if .root.Values.networkPolicy.enabled }}
---
{{ include "fedward.networkPolicy" $check }}
  egress:
    {{- include "fedward.toDNS" .root | nindent 4 }}
    {{- include "fedward.toAPIServer" .root | nindent 4 }}
{{- end }}
---
# The pod stays after the test so that its log can be read. The next test replaces it.
{{ include "fedward.checkPod" (dict "root" .root "name" .name "account" .name "arguments" (list "check" (print "--namespace=" .root.Release.Namespace)) "annotations" $hook "seconds" 300) }}
{{- end }}

{{/* Runs a command of the operator under the check's network policy; takes root, name, account, arguments, annotations and seconds. */}}
{{- define "fedward.checkPod" -}}
{{- $pod := dict "root" .root "component" "check" "name" .name "annotations" .annotations "labels" (dict "fedward.io/component" (first .arguments)) -}}
apiVersion: v1
kind: Pod
metadata: {{- include "fedward.metadata" $pod | nindent 2 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: {{ .seconds }}
  serviceAccountName: {{ .account }}
  automountServiceAccountToken: true
  {{- include "fedward.pod" .root | nindent 2 }}
  containers:
    - name: {{ first .arguments }}
      {{- include "fedward.container" (dict "root" .root "image" "operator" "resources" .root.Values.operator.resources) | nindent 6 }}
      args: {{ toJson .arguments }}
{{- end }}
