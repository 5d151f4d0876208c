{{/* The pod of `helm test`, which reads status conditions in its namespace; takes root, name and resources. */}}
{{- define "fedward.check" -}}
{{- $check := dict "root" .root "component" "check" "name" .name "settings" (pick .root.Values.operator "nodeSelector" "tolerations") }}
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
apiVersion: v1
kind: Pod
metadata: {{- include "fedward.metadata" (merge (dict "annotations" $hook) $check) | nindent 2 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 300
  serviceAccountName: {{ .name }}
  automountServiceAccountToken: true
  {{- include "fedward.componentPod" $check | nindent 2 }}
  containers:
    - name: check
      {{- include "fedward.container" (dict "root" .root "image" "operator" "resources" .root.Values.operator.resources) | nindent 6 }}
      args: [check, --namespace={{ .root.Release.Namespace }}]
{{- end }}
