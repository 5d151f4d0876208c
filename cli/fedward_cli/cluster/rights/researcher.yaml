# What a researcher may do at the hub, and no more. Into her namespace, then bind both to her:
#   kubectl apply -n research -f cli/fedward_cli/cluster/rights/researcher.yaml
#   kubectl create rolebinding ada -n research --role=fedward-researcher --user=ada@example.org
#   kubectl create clusterrolebinding ada-fedward-sites --clusterrole=fedward-sites-reader --user=ada@example.org
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedward-researcher}
rules:
  - {apiGroups: [fedward.io], resources: [federatedjobs], verbs: [get, list, watch, create, update, patch, delete]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, create, update, patch, delete]} # bundles, and the plan
  - {apiGroups: [""], resources: [events, pods, pods/log], verbs: [get, list, watch]}
---
# Who is in the federation, and what each hospital offers.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: fedward-sites-reader}
rules:
  - {apiGroups: [fedward.io], resources: [federatedsites], verbs: [get, list, watch]}
---
# Only for researchers who fetch models with `fedward report`: anyone who can create pods in a namespace can read the
# volumes of its jobs, which contain single hospitals' updates.
#   kubectl create rolebinding ada-reports -n research --role=fedward-reports --user=ada@example.org
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedward-reports}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [create, delete]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [create]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get, list]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
