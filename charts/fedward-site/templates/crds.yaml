{{- if .Values.crds.enabled }}
{{- include "fedward.crds" (dict "root" . "files" "files/crds/site*.yaml") }}
{{- if not (include "fedward.isProvided" (dict "root" . "apiVersion" "rbac.authorization.k8s.io/v1" "kind" "ClusterRole" "name" "fedward-site-admin")) }}
---
# Lets the administrator of a namespace install this chart there: nobody can grant rights that they do not have.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- include "fedward.metadata" (dict "root" . "component" "crds" "name" "fedward-site-admin" "cluster" true "labels" (dict "rbac.authorization.k8s.io/aggregate-to-admin" "true") "annotations" (include "fedward.keep" $ | fromYaml)) | nindent 2 }}
rules:
  - apiGroups: [fedward.io]
    resources: [sitejobs, sitejobs/status, sitejobs/finalizers, sitepolicies, sitepolicies/status]
    verbs: ["*"]
{{- end }}
{{- end }}
