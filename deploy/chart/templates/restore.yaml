{{- include "stanchion.complete" . -}}
{{- if and .Values.restore.enabled (include "stanchion.unseen" .) }}
# The arguments of the restore refer to these variables. Kubernetes leaves a reference as it is if no source has its variable.
apiVersion: v1
kind: ConfigMap
{{ include "stanchion.metadata" (dict "root" . "name" (print (include "stanchion.name" .) "-restore")) }}
data: {{- include "stanchion.unseen" . | nindent 2 }}
{{- end }}
