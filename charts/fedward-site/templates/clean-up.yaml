{{- /* Only for Helm itself: whoever applies a rendering would start this pod at once. */}}
{{- if include "fedward.isInstalled" . }}
{{- /* After the deletion, because the operator would start its trainers again, and a failure must not prevent it. */}}
{{- $hook := dict "helm.sh/hook" "post-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $name := "fedward-site-clean-up" }}
{{- $object := dict "root" . "component" "check" "name" $name "annotations" $hook }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "fedward.metadata" $object | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "fedward.metadata" $object | nindent 2 }}
rules:
  - {apiGroups: [batch], resources: [jobs], verbs: [list, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, delete]}
---
{{ include "fedward.roleBinding" $object }}
{{- if .Values.networkPolicy.enabled }}
---
{{ include "fedward.networkPolicy" $object }}
  egress:
    {{- include "fedward.toDNS" . | nindent 4 }}
    {{- include "fedward.toAPIServer" . | nindent 4 }}
{{- end }}
---
{{- $arguments := list "clean-up" (print "--namespace=" .Release.Namespace) }}
{{- $last := merge (dict "helm.sh/hook-weight" "1") $hook }}
{{ include "fedward.checkPod" (dict "root" . "name" $name "account" $name "arguments" $arguments "annotations" $last "seconds" 120) }}
{{- end }}
