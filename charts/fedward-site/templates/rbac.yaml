{{- $operator := dict "root" . "component" "site-operator" "name" "fedward-site" }}
# Rights of the operator, in its own namespace only.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "fedward.metadata" $operator | nindent 2 }}
rules:
  - {apiGroups: [fedward.io], resources: [sitejobs], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [fedward.io], resources: [sitejobs/status], verbs: [patch]}
  - {apiGroups: [fedward.io], resources: [sitejobs/finalizers], verbs: [update]}
  - {apiGroups: [fedward.io], resources: [sitepolicies], verbs: [list, watch]}
  - {apiGroups: [fedward.io], resources: [sitepolicies/status], verbs: [patch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create, patch]}
  # It deletes a pod only to end a trainer or an inspection at once when its network opens.
  - {apiGroups: [""], resources: [pods], verbs: [list, watch, delete]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch, create]}
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    resourceNames: [fedward-trainers, fedward-inspections]
    verbs: [patch]
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [fedward-site-operator]
    verbs: [get, update]
---
{{ include "fedward.roleBinding" $operator }}
