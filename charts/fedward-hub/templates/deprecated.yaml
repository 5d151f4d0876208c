{{- include "fedward.deprecated.translate" . -}}
{{- include "fedward.deprecated.hubObjects" . }}
