# Names for the members. They must find each other before they are ready.
apiVersion: v1
kind: Service
{{ include "stanchion.metadata" (dict "root" . "name" (print (include "stanchion.name" .) "-headless")) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "stanchion.members" . | nindent 4 }}
  ports:
    - {name: client, port: {{ int .Values.containerPorts.client }}, targetPort: client}
    - {name: peer, port: {{ int .Values.containerPorts.peer }}, targetPort: peer}
{{- with .Values.service }}
{{- if .enabled }}
---
apiVersion: v1
kind: Service
{{ include "stanchion.metadata" (dict "root" $ "annotations" .annotations) }}
spec:
  type: {{ .type }}
  {{- with .clusterIP }}
  clusterIP: {{ . }}
  {{- end }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "stanchion.members" $ | nindent 4 }}
  ports:
    - name: client
      port: {{ include "stanchion.port" $ }}
      targetPort: client
      {{- with and (ne .type "ClusterIP") (.nodePorts.client | default .nodePorts.clientPort) }}
      nodePort: {{ int . }}
      {{- end }}
{{- end }}
{{- end }}
