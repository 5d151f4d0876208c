{{- with .Values.policy }}
{{- $_ := include "fedward.policy.differences" (dict "root" $ "wanted" .) }}
{{- $schema := include "fedward.policy.schema" $ | fromJson }}
{{- $spec := deepCopy . }}
{{- include "fedward.policy.addDefaults" (dict "schema" $schema "value" $spec) }}
{{- $defaulted := include "fedward.policy.fillIn" (dict "spec" $spec "approval" $schema.properties.approval.default "minCases" $schema.properties.privacy.properties.minCases.default) }}
{{- include "fedward.policy.requireChoice" $spec }}
{{- /* The operator does not apply a default to a job that started before it existed. */}}
{{- $annotations := dict "helm.sh/resource-policy" "keep" "fedward.io/defaulted" (trim $defaulted) }}
{{- $hasKind := $.Capabilities.APIVersions.Has "fedward.io/v1alpha1/SitePolicy" }}
{{- $isInstalled := include "fedward.isInstalled" $ }}
{{- /* Helm cannot create an object of a kind that the same release installs. The first time, only a hook creates the policy. */}}
{{- $isFirst := and $.Values.crds.enabled $isInstalled (not $hasKind) }}
{{- /* A failed installation leaves the waiting pod behind. Helm deletes it only by running that hook again. */}}
{{- $isPodLeft := and $.Values.crds.enabled (lookup "v1" "Pod" $.Release.Namespace "fedward-site-wait") }}
{{- if or $isFirst $isPodLeft }}
  {{- /* Helm does not wait until a new kind is offered, which takes five seconds with several API servers. */}}
  {{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
---
{{ include "fedward.checkPod" (dict "root" $ "name" "fedward-site-wait" "account" "fedward-site-check" "arguments" (list "wait") "annotations" $hook "seconds" 3600) }}
{{- end }}
{{- if not $isFirst }}
  {{- if $isInstalled }}
    {{- $_ := set $annotations "fedward.io/applied" (toJson (dict "revision" $.Release.Revision "policy" $spec)) }}
  {{- end }}
---
{{ include "fedward.policy" (dict "root" $ "spec" $spec "annotations" $annotations) }}
{{- end }}
{{- if or $isFirst (and $hasKind (include "fedward.policy.needsReplacing" $)) }}
  {{- /* The annotations let the next upgrade adopt it as a part of the release. Not after a rollback: Helm would first delete
         the current policy, which stops all trainers. */}}
  {{- $_ := set $annotations "helm.sh/hook" "post-install,post-upgrade" }}
  {{- $_ := set $annotations "meta.helm.sh/release-name" $.Release.Name }}
  {{- $_ := set $annotations "meta.helm.sh/release-namespace" $.Release.Namespace }}
---
{{ include "fedward.policy" (dict "root" $ "spec" $spec "annotations" $annotations) }}
{{- end }}
{{- end }}
