{{/* Names of images. Unless noted, a template takes root and image (a key of images). */}}

{{- define "fedward.image" -}}
{{- $tag := (index .root.Values.images .image).tag | default .root.Chart.AppVersion }}
{{- include "fedward.withDigest" (dict "root" .root "name" (printf "%s:%s" (include "fedward.repository" .) $tag)) }}
{{- end }}

{{- define "fedward.repository" -}}
{{- with .root.Values.imageRegistry }}{{ trimSuffix "/" . }}/{{ end }}
{{- (index .root.Values.images .image).repository }}
{{- end }}

{{/*
Adds the digest with which an image was pushed; takes root and name. `make push` and `make release` write these lines of
NAME@DIGEST. They are not values, because an upgrade can reuse those. Another registry may have another build.
*/}}
{{- define "fedward.withDigest" -}}
{{- $found := .name }}
{{- range .root.Subcharts.common.Files.Get "files/digests.txt" | splitList "\n" }}
  {{- if hasPrefix (print $.name "@") . }}{{ $found = trim . }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* Lists the images that the values hold at another version or build than the chart's; takes the chart's context. */}}
{{- define "fedward.pinnedImages" -}}
{{- $pinned := list }}
{{- range $key := keys .Values.images | sortAlpha }}
  {{- $of := dict "root" $ "image" $key }}
  {{- $used := include "fedward.image" $of }}
  {{- $name := printf "%s:%s" (include "fedward.repository" $of) $.Chart.AppVersion }}
  {{- $own := include "fedward.withDigest" (dict "root" $ "name" $name) }}
  {{- /* If the chart names no digest, any build of its version will do. */}}
  {{- $isOfVersion := and (eq $own $name) (regexMatch (printf "^%s[-@]" (regexQuoteMeta $name)) $used) }}
  {{- $isOwnBuild := eq (splitList "@" $used | last) (splitList "@" $own | last) }}
  {{- if not (or $isOfVersion $isOwnBuild) }}{{ $pinned = append $pinned (printf "images.%s (%s)" $key $used) }}{{ end }}
{{- end }}
{{- join ", " $pinned }}
{{- end }}

{{/* For NOTES.txt; takes the chart's context. */}}
{{- define "fedward.pinnedImages.warning" -}}
{{- with include "fedward.pinnedImages" . }}

WARNING: your values pin these images, so they may lack the fixes of this chart, version {{ $.Chart.AppVersion }}:
  {{ replace ", " "\n  " . }}
See docs/how-to/hub-admin.md#pinned-images.
{{- end }}
{{- end }}

{{/* The same as an annotation of the operator's Deployment, for `fedward doctor`; takes the chart's context. */}}
{{- define "fedward.pinnedImages.metadata" -}}
annotations:
  {{- with include "fedward.pinnedImages" . }}
  fedward.io/pinned-images: {{ quote . }}
  {{- end }}
{{- end }}

{{/* For NOTES.txt; takes the chart's context. */}}
{{- define "fedward.registry.warning" -}}
{{- $unqualified := list }}
{{- range keys .Values.images | sortAlpha }}
  {{- $repository := include "fedward.repository" (dict "root" $ "image" .) }}
  {{- if not (contains "/" $repository) }}{{ $unqualified = append $unqualified $repository }}{{ end }}
{{- end }}
{{- with $unqualified }}

Warning: imageRegistry is empty, so nodes will ask Docker Hub for these images, which it does not have:
  {{ join ", " . }}
Set imageRegistry to the registry that you pushed them to. See docs/tutorials/hub-first-hospital.md#1-build-the-images.
{{- end }}
{{- end }}
