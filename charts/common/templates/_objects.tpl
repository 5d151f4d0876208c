{{/*
Metadata, pods and roles. Each template takes a dict:
  root         the chart's context
  component    the part of the release, for example gateway
  name         the name of the object
  labels       further labels (optional)
  annotations  annotations (optional)
  namespace    if not the release's (optional)
  settings     the component's values, for its pods (optional)
  cluster      true if the object has no namespace (optional)
*/}}

{{- define "fedward.selector" -}}
app.kubernetes.io/name: {{ .root.Chart.Name }}
app.kubernetes.io/instance: {{ quote .root.Release.Name }}
app.kubernetes.io/component: {{ include "fedward.installedComponent" . | default .component }}
{{- end }}

{{/* The component label of an installed operator, because a Deployment's selector cannot change. */}}
{{- define "fedward.installedComponent" -}}
{{- if hasSuffix "-operator" .component }}
  {{- $installed := lookup "apps/v1" "Deployment" .root.Release.Namespace (printf "fedward-%s" .component) }}
  {{- dig "spec" "selector" "matchLabels" "app.kubernetes.io/component" "" $installed }}
{{- end }}
{{- end }}

{{/* On EKS, a network policy allows a Service's address only if the Service selects the label that the policy names. */}}
{{- define "fedward.serviceSelector" -}}
{{ include "fedward.selector" . }}
fedward.io/component: {{ .component }}
{{- end }}

{{- define "fedward.metadata" -}}
name: {{ quote .name }}
{{- if not .cluster }}
namespace: {{ .namespace | default .root.Release.Namespace | quote }}
{{- end }}
{{ include "fedward.podMetadata" . }}
{{- end }}

{{/*
Labels and annotations of all objects and pods; takes the chart's context. The defaults keep meshes out. They are not in
values.yaml, where --reuse-values would lose them.
*/}}
{{- define "fedward.commonMetadata" -}}
labels: {{- merge (dict) (.Values.commonLabels | default dict) (dict "sidecar.istio.io/inject" "false" "istio.io/dataplane-mode" "none") | toYaml | nindent 2 }}
annotations: {{- merge (dict) (.Values.commonAnnotations | default dict) (dict "linkerd.io/inject" "disabled") | toYaml | nindent 2 }}
{{- end }}

{{/* Network policies select pods by fedward.io/component, so commonLabels must not override these labels. */}}
{{- define "fedward.podMetadata" -}}
{{- $common := include "fedward.commonMetadata" .root | fromYaml }}
{{- $labels := dict
  "fedward.io/component" .component
  "app.kubernetes.io/version" .root.Chart.AppVersion
  "app.kubernetes.io/managed-by" .root.Release.Service
  "app.kubernetes.io/part-of" "fedward" -}}
labels: {{- merge (dict) (.labels | default dict) $labels (include "fedward.selector" . | fromYaml) $common.labels | toYaml | nindent 2 }}
annotations: {{- merge (dict) (.annotations | default dict) $common.annotations | toYaml | nindent 2 }}
{{- end }}

{{/* What all pods of a chart have in common, with those that its operator creates; takes the chart's context. */}}
{{- define "fedward.pod" -}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.openshift }}
  {{- /* The group that owns volumes. OpenShift sets that of the namespace and refuses any other. */}}
  {{- $_ := set $security "fsGroup" 65532 }}
{{- end -}}
enableServiceLinks: false
securityContext: {{- merge (dict) (.Values.podSecurityContext | default dict) $security | toYaml | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The same for the pods of one component; takes root, component and settings. */}}
{{- define "fedward.componentPod" -}}
{{ include "fedward.pod" .root }}
{{- with .settings.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .settings.affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .settings.topologySpreadConstraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{ merge (dict "labelSelector" (dict "matchLabels" (include "fedward.selector" $ | fromYaml))) . | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Further environment variables of one component; takes its settings. */}}
{{- define "fedward.env" -}}
{{- with .env }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Image, security context and resources of a container; takes root, image (a key of images) and resources. */}}
{{- define "fedward.container" -}}
image: {{ include "fedward.image" . }}
imagePullPolicy: {{ .root.Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{- toYaml .resources | nindent 2 }}
{{- end }}

{{/* Template for the pods that the operator creates, as JSON; takes root and the resources of each container. */}}
{{- define "fedward.podTemplate" -}}
{{- $container := include "fedward.container" (merge (dict "image" "trainer") .) | fromYaml }}
{{- $spec := merge (dict "containers" (list $container)) (include "fedward.pod" .root | fromYaml) }}
{{- dict "metadata" (include "fedward.commonMetadata" .root | fromYaml) "spec" $spec | toJson }}
{{- end }}

{{- define "fedward.probes" -}}
startupProbe:
  httpGet: {path: /healthz, port: metrics}
  periodSeconds: 2
  failureThreshold: 60
livenessProbe:
  httpGet: {path: /healthz, port: metrics}
  periodSeconds: 20
  timeoutSeconds: 5
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  periodSeconds: 5
  timeoutSeconds: 5
{{- end }}

{{/*
Binds a Role, or a ClusterRole, to the ServiceAccount of the same name, or to `account`. With `clusterRole`, a ClusterRole
is bound in one namespace.
*/}}
{{- define "fedward.roleBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ ternary "ClusterRoleBinding" "RoleBinding" (hasKey . "cluster") }}
metadata: {{- include "fedward.metadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ ternary "ClusterRole" "Role" (or (hasKey . "cluster") (hasKey . "clusterRole")) }}
  name: {{ .name }}
subjects:
  - {kind: ServiceAccount, name: {{ .account | default .name }}, namespace: {{ quote .root.Release.Namespace }}}
{{- end }}

{{/*
Returns text while Helm installs or upgrades, and nothing if it only renders, as Argo CD does. What is only rendered must
not depend on the kinds that the cluster has.
*/}}
{{- define "fedward.isInstalled" -}}
{{- if or (lookup "v1" "Namespace" "" .Release.Namespace) (lookup "v1" "Namespace" "" "default") }}true{{ end }}
{{- end }}

{{/*
Annotations of an object that must outlast its place in the chart; takes the chart's context. Argo CD prunes an object
despite Helm's annotation. Its other options in commonAnnotations stay.
*/}}
{{- define "fedward.keep" -}}
{{- $options := list "Prune=false" "Delete=false" }}
{{- range get (.Values.commonAnnotations | default dict) "argocd.argoproj.io/sync-options" | nospace | splitList "," | compact }}
  {{- if not (regexMatch "^(Prune|Delete)=" .) }}{{ $options = append $options . }}{{ end }}
{{- end -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: {{ join "," $options | quote }}
{{- end }}

{{/*
Returns text if another release in this cluster provides an object that all releases share; takes root, apiVersion, kind
and name. An older definition will not do, because the API server would drop the fields that it lacks.
*/}}
{{- define "fedward.isProvided" -}}
{{- $found := lookup .apiVersion .kind "" .name }}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found }}
{{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $found }}
{{- $isOwn := and (eq $release .root.Release.Name) (eq $namespace .root.Release.Namespace) }}
{{- if and $release (not $isOwn) }}
  {{- $version := dig "metadata" "labels" "app.kubernetes.io/version" "0.0.0" $found }}
  {{- $chart := dig "metadata" "labels" "app.kubernetes.io/name" "fedward-site" $found }}
  {{- $operator := lookup "apps/v1" "Deployment" $namespace (print $chart "-operator") }}
  {{- if ge ((semver $version).Compare (semver .root.Chart.AppVersion)) 0 }}true
  {{- else if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $operator) $release }}
    {{- fail (printf "%s belongs to the release %s in the namespace %s, which has the older version %s; upgrade that release first" .name $release $namespace $version) }}
  {{- end }}
  {{- /* What an older release has left behind stays in the chart, so that --take-ownership can adopt it. */}}
{{- end }}
{{- end }}

{{/* Custom resource definitions whose file name matches .files. They stay when the chart is uninstalled. */}}
{{- define "fedward.crds" -}}
{{- range $path, $_ := .root.Subcharts.common.Files.Glob .files }}
{{- $crd := $.root.Subcharts.common.Files.Get $path | fromYaml }}
{{- $metadata := dict "root" $.root "component" "crds" "name" $crd.metadata.name "cluster" true }}
{{- $_ := set $metadata "annotations" (include "fedward.keep" $.root | fromYaml) }}
{{- if not (include "fedward.isProvided" (dict "root" $.root "apiVersion" $crd.apiVersion "kind" $crd.kind "name" $crd.metadata.name)) }}
---
{{ set $crd "metadata" (include "fedward.metadata" $metadata | fromYaml) | toYaml }}
{{- end }}
{{- end }}
{{- end }}
