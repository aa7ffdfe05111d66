{{/* The StatefulSet that an upgrade changes. It is empty at an installation, and for `helm template`. */}}
{{- define "stanchion.existing" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "stanchion.name" .) | toYaml }}
{{- end -}}

{{/* The value of a variable in the existing StatefulSet. Arguments: the root context and the name. */}}
{{- define "stanchion.existingSetting" -}}
{{- $existing := include "stanchion.existing" (index . 0) | fromYaml -}}
{{- range dig "spec" "template" "spec" "containers" list $existing -}}
{{- if eq .name "etcd" }}{{ range .env }}{{ if eq .name (index $ 1) }}{{ .value }}{{ end }}{{ end }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* A value of an existing secret, in base64. Arguments: the root context, the name and the key. */}}
{{- define "stanchion.existingSecret" -}}
{{ lookup "v1" "Secret" (index . 0).Release.Namespace (index . 1) | dig "data" (index . 2) "" }}
{{- end -}}
