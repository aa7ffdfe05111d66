{{/* "true" if access control is wanted. Older releases of Bitnami's chart name the value `enabled`. */}}
{{- define "stanchion.rbac" -}}
{{ if or .Values.auth.rbac.create .Values.auth.rbac.enabled }}true{{ end }}
{{- end -}}

{{- define "stanchion.jwt" -}}
{{ if and .Values.auth.token.enabled (eq .Values.auth.token.type "jwt") }}true{{ end }}
{{- end -}}

{{/* The list of the members. */}}
{{- define "stanchion.list" -}}
{{- $members := list -}}
{{- range until (int .Values.replicaCount) -}}
{{- $pod := printf "%s-%d" (include "stanchion.name" $) . -}}
{{- $members = append $members (printf "%s=%s" $pod (include "stanchion.url" (list $ $pod "peer"))) -}}
{{- end -}}
{{ join "," $members }}
{{- end -}}

{{/* The secrets that a pod mounts, by their folder below /etc/stanchion. */}}
{{- define "stanchion.secrets" -}}
{{- $name := include "stanchion.name" . -}}
{{- if include "stanchion.rbac" . }}
root: {{ tpl .Values.auth.rbac.existingSecret . | default $name | quote }}
{{- end }}
{{- if include "stanchion.jwt" . }}
token: {{ tpl .Values.auth.token.privateKey.existingSecret . | default (print $name "-jwt-token") | quote }}
{{- end }}
{{- range $kind, $tls := pick .Values.auth "client" "peer" }}
{{- if and $tls.secureTransport (not $tls.useAutoTLS) }}
{{ $kind }}: {{ tpl $tls.existingSecret $ | default (printf "%s-%s-tls" $name $kind) | quote }}
{{- end }}
{{- end }}
{{- with .Values.backup.credentialsSecret }}
backup-credentials: {{ quote . }}
{{- end }}
{{- with .Values.backup.keySecret }}
backup-keys: {{ quote . }}
{{- end }}
{{- end -}}

{{/* The variables that configure a member. They are equal for all members, for their whole life. */}}
{{- define "stanchion.settings" -}}
ETCD_AUTO_JOIN: "true"
ETCD_NAME: $(MY_POD_NAME)
ETCD_DATA_DIR: /bitnami/etcd/data
ETCD_INITIAL_CLUSTER_FILE: /etc/stanchion/members/list
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
{{- /* As in Bitnami's chart, a list in these sources has no effect. */}}
ETCD_INITIAL_CLUSTER: ""
{{- end }}
ETCD_INITIAL_CLUSTER_TOKEN: {{ quote .Values.initialClusterToken }}
ETCD_INITIAL_ADVERTISE_PEER_URLS: {{ include "stanchion.url" (list . "$(MY_POD_NAME)" "peer") }}
ETCD_ADVERTISE_CLIENT_URLS: {{ include "stanchion.url" (list . "$(MY_POD_NAME)" "client") }}
ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:{{ int .Values.containerPorts.metrics }}
ETCD_HOLD_CLUSTER_VERSION: {{ quote .Values.holdClusterVersion }}
ETCD_LOG_LEVEL: {{ .Values.image.debug | empty | ternary .Values.logLevel "debug" | quote }}
{{- with .Values.initialClusterState }}
ETCD_INITIAL_CLUSTER_STATE: {{ quote . }}
{{- end }}
{{- with .Values.autoCompactionMode }}
ETCD_AUTO_COMPACTION_MODE: {{ quote . }}
{{- end }}
{{- with .Values.autoCompactionRetention }}
{{- /* Helm prints a large number of a file with an exponent. */}}
ETCD_AUTO_COMPACTION_RETENTION: {{ kindIs "string" . | ternary . (int64 .) | quote }}
{{- end }}

{{- range $kind, $tls := pick .Values.auth "client" "peer" }}
{{- $prefix := eq $kind "peer" | ternary "ETCD_PEER" "ETCD" }}
ETCD_LISTEN_{{ upper $kind }}_URLS: {{ ternary "https" "http" $tls.secureTransport }}://0.0.0.0:{{ get $.Values.containerPorts $kind | int }}
{{- if and $tls.secureTransport $tls.useAutoTLS }}
{{ $prefix }}_AUTO_TLS: "true"
{{- else if $tls.secureTransport }}
{{- $issued := not (empty $tls.issuerRef) }}
{{ $prefix }}_CERT_FILE: /etc/stanchion/{{ $kind }}/{{ ternary "tls.crt" $tls.certFilename $issued }}
{{ $prefix }}_KEY_FILE: /etc/stanchion/{{ $kind }}/{{ ternary "tls.key" $tls.certKeyFilename $issued }}
{{- /* A trusted authority makes the port require certificates, as in etcd. Members need it to verify each other. */}}
{{- if or $tls.enableAuthentication $tls.caFilename (and $issued (eq $kind "peer")) }}
{{ $prefix }}_TRUSTED_CA_FILE: /etc/stanchion/{{ $kind }}/{{ $tls.caFilename | default "ca.crt" }}
{{- if eq $kind "peer" }}
{{- /* The authority may sign clients too. All five names are listed, so that a change of replicaCount restarts no member. */}}
{{- $hosts := list }}
{{- range until 5 }}
{{- $hosts = append $hosts (printf "%s-%d.%s" (include "stanchion.name" $) . (include "stanchion.domain" $)) }}
{{- end }}
ETCD_PEER_CERT_ALLOWED_HOSTNAME: {{ join "," $hosts }}
{{- end }}
{{- end }}
{{- if $tls.enableAuthentication }}
{{ $prefix }}_CLIENT_CERT_AUTH: "true"
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.auth }}
{{- if include "stanchion.rbac" $ }}
ETCD_ROOT_PASSWORD_FILE: /etc/stanchion/root/{{ and .rbac.existingSecret .rbac.existingSecretPasswordKey | default "etcd-root-password" }}
{{- end }}
{{- if include "stanchion.jwt" $ }}
ETCD_AUTH_TOKEN: jwt,priv-key=/etc/stanchion/token/{{ .token.privateKey.filename }},sign-method={{ .token.signMethod }},ttl={{ .token.ttl }}
{{- end }}
{{- end }}

{{- with .Values.backup }}
{{- if or .to .existingClaim }}
ETCD_BACKUP_TO: {{ .to | default "/backup" | quote }}
ETCD_BACKUP_RETENTION: {{ quote .retention }}
{{- end }}
{{- if .credentialsSecret }}
ETCD_BACKUP_CREDENTIALS_FILE: /etc/stanchion/backup-credentials/credentials
{{- end }}
{{- if .keySecret }}
ETCD_BACKUP_KEY_FILE: /etc/stanchion/backup-keys/keys
{{- end }}
{{- end }}

{{- if .Values.console.enabled }}
ETCD_ENABLE_CONSOLE: "true"
ETCD_CONSOLE_WRITES: {{ quote .Values.console.writes }}
{{- end }}
{{- end -}}
