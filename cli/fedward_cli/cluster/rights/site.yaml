# What `fedward invite SITE` creates at the hub: the site's namespace, and all that the hospital may do at the hub.
apiVersion: v1
kind: Namespace
metadata:
  name: fedward-site-SITE
  labels: {pod-security.kubernetes.io/enforce: restricted, app.kubernetes.io/part-of: fedward}
---
# Leases are the only kind that a site can create there. It needs one; a quota counts a deleted one for a moment longer.
apiVersion: v1
kind: ResourceQuota
metadata: {name: fedward-site, namespace: fedward-site-SITE}
spec:
  hard: {count/leases.coordination.k8s.io: "3"}
---
# The invitation can request a certificate and, once that is approved, a token for the site's own account.
# The standby account can request only that token, after it has expired during an outage.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedward-invitation, namespace: fedward-site-SITE}
rules:
  - {apiGroups: [""], resources: [serviceaccounts/token], resourceNames: [fedward-site], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: fedward-invitation, namespace: fedward-site-SITE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: fedward-invitation}
subjects:
  - {kind: ServiceAccount, name: fedward-invitation, namespace: fedward-site-SITE}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: fedward-standby, namespace: fedward-site-SITE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: fedward-invitation}
subjects:
  - {kind: ServiceAccount, name: fedward-standby, namespace: fedward-site-SITE}
---
# The site reads its SiteJobs, reports their status, renews its heartbeat and token, and ends the invitation.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedward-site, namespace: fedward-site-SITE}
rules:
  - {apiGroups: [fedward.io], resources: [sitejobs], verbs: [list, watch]}
  - {apiGroups: [fedward.io], resources: [sitejobs/status], verbs: [patch]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [fedward-site], verbs: [patch]}
  - {apiGroups: [""], resources: [serviceaccounts/token], resourceNames: [fedward-site], verbs: [create]}
  - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [fedward-invitation], verbs: [delete]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [fedward-standby], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: fedward-site, namespace: fedward-site-SITE}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: fedward-site}
subjects:
  - {kind: ServiceAccount, name: fedward-site, namespace: fedward-site-SITE}
---
# Certificate requests are cluster-scoped.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: fedward-site-SITE, labels: {app.kubernetes.io/part-of: fedward}}
rules:
  - {apiGroups: [certificates.k8s.io], resources: [certificatesigningrequests], verbs: [create]}
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    resourceNames: [fedward-site-SITE]
    verbs: [get, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: fedward-site-SITE, labels: {app.kubernetes.io/part-of: fedward}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fedward-site-SITE}
subjects:
  - {kind: ServiceAccount, name: fedward-invitation, namespace: fedward-site-SITE}
  - {kind: ServiceAccount, name: fedward-site, namespace: fedward-site-SITE}
