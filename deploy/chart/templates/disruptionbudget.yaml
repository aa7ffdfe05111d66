{{- with .Values.pdb }}
{{- if .create }}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "stanchion.metadata" (dict "root" $) }}
spec:
  {{- if and .minAvailable (not .maxUnavailable) }}
  minAvailable: {{ .minAvailable }}
  {{- else }}
  maxUnavailable: {{ .maxUnavailable | default 1 }}
  {{- end }}
  selector:
    matchLabels: {{- include "stanchion.members" $ | nindent 6 }}
{{- end }}
{{- end }}
