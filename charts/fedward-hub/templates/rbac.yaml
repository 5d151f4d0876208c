{{- $operator := dict "root" . "component" "hub-operator" "name" "fedward-hub" }}
{{- $cluster := merge (dict "cluster" true) $operator }}
# Rights of the operator in all namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- include "fedward.metadata" $cluster | nindent 2 }}
rules:
  - {apiGroups: [fedward.io], resources: [federatedjobs], verbs: [list, watch, patch, delete]}
  - {apiGroups: [fedward.io], resources: [federatedjobs/status], verbs: [patch]}
  - {apiGroups: [fedward.io], resources: [federatedjobs/finalizers], verbs: [update]}
  - {apiGroups: [fedward.io], resources: [federatedsites], verbs: [get, list, watch]}
  - {apiGroups: [fedward.io], resources: [federatedsites/status], verbs: [patch]}
  - {apiGroups: [fedward.io], resources: [sitejobs], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list, watch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [fedward-site], verbs: [patch]}
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [list, watch]}
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/approval, certificatesigningrequests/status]
    verbs: [patch]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [fedward.io/site]
    verbs: [approve, sign]
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [create]}
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [fedward-site], verbs: [list, watch, patch]}
  - apiGroups: [""]
    resources: [serviceaccounts]
    resourceNames: [fedward-site, fedward-standby, fedward-invitation]
    verbs: [delete]
---
{{ include "fedward.roleBinding" $cluster }}
---
# Rights of the operator in its own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "fedward.metadata" $operator | nindent 2 }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [fedward-hub], verbs: [get, update]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ include "fedward.authoritySecret" . | quote }}], verbs: [get]}
  {{- if not .Values.authority.existingSecret }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- end }}
---
{{ include "fedward.roleBinding" $operator }}
