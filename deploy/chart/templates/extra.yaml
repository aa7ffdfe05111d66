{{- range .Values.extraDeploy }}
---
{{ include "stanchion.expand" (list $ .) }}
{{- end }}
