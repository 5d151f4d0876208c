{{- include "fedward.check" (dict "root" . "name" "fedward-site-check" "resources" "sitejobs, sitepolicies") }}
