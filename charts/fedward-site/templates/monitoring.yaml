{{ include "fedward.monitoring" . }}
