{{/* The name of the application. A copy of Bitnami's values empties nameOverride, and must still find its volumes. */}}
{{- define "stanchion.application" -}}
{{ .Values.nameOverride | default (eq .Chart.Name "stanchion" | ternary "etcd" .Chart.Name) }}
{{- end -}}

{{/* The name of the StatefulSet and of the service for clients. */}}
{{- define "stanchion.name" -}}
{{- $name := include "stanchion.application" . -}}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{- .Values.fullnameOverride | default $joined | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{/*
APISIX finds the secret of the root password with this template of Bitnami's library. Names of templates are global, so it
must give the library's result for other charts too.
*/}}
{{- define "common.names.fullname" -}}
{{ include "stanchion.name" . }}
{{- end -}}

{{/* The domain in which each pod has a name. */}}
{{- define "stanchion.domain" -}}
{{ include "stanchion.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* A URL of a pod. Arguments: the root context, the pod, and "client" or "peer". */}}
{{- define "stanchion.url" -}}
{{- $root := index . 0 -}}
{{- $kind := index . 2 -}}
{{- $scheme := (get $root.Values.auth $kind).secureTransport | ternary "https" "http" -}}
{{ $scheme }}://{{ index . 1 }}.{{ include "stanchion.domain" $root }}:{{ get $root.Values.containerPorts $kind | int }}
{{- end -}}

{{/* The port of the service. Parent charts connect to `service.port`. */}}
{{- define "stanchion.port" -}}
{{ .Values.service.port | default .Values.service.ports.client | int }}
{{- end -}}

{{/* Labels that select the members, also those that any release of Bitnami's chart has started. */}}
{{- define "stanchion.members" -}}
app.kubernetes.io/name: {{ include "stanchion.application" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "stanchion.labels" -}}
{{- $own := dict "app.kubernetes.io/component" "etcd" "app.kubernetes.io/managed-by" .Release.Service -}}
{{- include "stanchion.expand" (list . (merge (include "stanchion.members" . | fromYaml) $own .Values.commonLabels)) -}}
{{- end -}}

{{/* The metadata of an object. Arguments: root, and optionally name, namespace, labels and annotations. */}}
{{- define "stanchion.metadata" -}}
metadata:
  name: {{ .name | default (include "stanchion.name" .root) | quote }}
  namespace: {{ .namespace | default .root.Release.Namespace | quote }}
  labels: {{- merge (include "stanchion.labels" .root | fromYaml) (.labels | default dict) | toYaml | nindent 4 }}
  {{- with merge dict (.annotations | default dict) .root.Values.commonAnnotations }}
  annotations: {{- include "stanchion.expand" (list $.root .) | nindent 4 }}
  {{- end }}
{{- end -}}

{{/* A value as YAML, with the templates in it expanded. Arguments: the root context and the value. */}}
{{- define "stanchion.expand" -}}
{{- $value := index . 1 -}}
{{- tpl (kindIs "string" $value | ternary $value (toYaml $value)) (index . 0) -}}
{{- end -}}

{{/* The reference of an image. Arguments: the root context and its values. */}}
{{- define "stanchion.image" -}}
{{- $root := index . 0 -}}
{{- $image := index . 1 -}}
{{- $registry := ($root.Values.global).imageRegistry | default $image.registry -}}
{{- list $registry $image.repository | compact | join "/" -}}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default $root.Chart.AppVersion }}{{ end -}}
{{- end -}}
