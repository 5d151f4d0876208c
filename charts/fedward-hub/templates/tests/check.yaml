{{- include "fedward.check" (dict "root" . "name" "fedward-hub-check" "resources" "federatedjobs") }}
