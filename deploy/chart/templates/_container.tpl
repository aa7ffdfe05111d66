{{/* The fields that the containers of the member and of a restore share. */}}
{{- define "stanchion.container" -}}
{{- $extra := include "stanchion.expand" (list . .Values.extraEnvVars) | fromYamlArray -}}
{{- $settings := include "stanchion.settings" . | fromYaml -}}
{{- $names := list -}}
{{- range $extra }}{{ $names = append $names .name }}{{ $settings = omit $settings (toString .name) }}{{ end -}}
{{- /* The server takes only one of the two restrictions. */ -}}
{{- if has "ETCD_PEER_CERT_ALLOWED_CN" $names }}{{ $settings = omit $settings "ETCD_PEER_CERT_ALLOWED_HOSTNAME" }}{{ end -}}
image: {{ include "stanchion.image" (list . .Values.image) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: [/usr/local/bin/stanchion]
env:
  - name: MY_POD_NAME
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  {{- /* extraEnvVars may refer to these variables of Bitnami's chart. */}}
  {{- if and (toJson $extra | contains "$(MY_POD_IP)") (not (has "MY_POD_IP" $names)) }}
  - {name: MY_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  {{- end }}
  {{- if and (toJson $extra | contains "$(MY_STS_NAME)") (not (has "MY_STS_NAME" $names)) }}
  - {name: MY_STS_NAME, value: {{ include "stanchion.name" . | quote }}}
  {{- end }}
  {{- range $name, $value := $settings }}
  - name: {{ $name }}
    value: {{ quote $value }}
  {{- end }}
  {{- with $extra }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
envFrom:
  {{- /* Later sources take precedence. */}}
  {{- if .Values.restore.enabled }}
  - configMapRef: {name: {{ print (include "stanchion.name" .) "-restore" | quote }}}
  {{- end }}
  {{- with .Values.extraEnvVarsCM }}
  - configMapRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
  {{- with .Values.extraEnvVarsSecret }}
  - secretRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
{{- end }}
resources: {{- include "stanchion.resources" (list . .Values) | nindent 2 }}
{{- if .Values.containerSecurityContext.enabled }}
{{- $context := .Values.containerSecurityContext }}
{{- /* As in Bitnami's chart, the member keeps its user without the pod's context. */}}
{{- if not .Values.podSecurityContext.enabled }}
{{- $context = mergeOverwrite (pick .Values.podSecurityContext "runAsNonRoot" "runAsUser" "runAsGroup" "seccompProfile" | deepCopy) $context }}
{{- end }}
securityContext: {{- include "stanchion.securityContext" (list . $context) | nindent 2 }}
{{- end }}
volumeMounts:
  - {name: data, mountPath: /bitnami/etcd}
  - {name: tmp, mountPath: /tmp}
  - {name: members, mountPath: /etc/stanchion/members, readOnly: true}
  {{- range $folder, $_ := include "stanchion.secrets" . | fromYaml }}
  - {name: {{ $folder }}, mountPath: /etc/stanchion/{{ $folder }}, readOnly: true}
  {{- end }}
  {{- if .Values.backup.existingClaim }}
  - {name: backup, mountPath: /backup}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- include "stanchion.expand" (list $ .) | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The resources of a container. Arguments: the root context, and the values with `resources` and `resourcesPreset`. */}}
{{- define "stanchion.resources" -}}
{{- $values := index . 1 -}}
{{- /* The sizes of Bitnami's presets: requests and limits of CPU and memory. */ -}}
{{- $presets := dict
  "nano" "100m 128Mi 150m 192Mi" "micro" "250m 256Mi 375m 384Mi" "small" "500m 512Mi 750m 768Mi" "medium" "500m 1Gi 750m 1536Mi"
  "large" "1 2Gi 1500m 3Gi" "xlarge" "1 3Gi 3 6Gi" "2xlarge" "1 3Gi 6 12Gi" -}}
{{- if values $values.resources | compact -}}
{{ include "stanchion.expand" (list (index . 0) $values.resources) }}
{{- else if not $values.resourcesPreset -}}
requests: {cpu: 100m, memory: 128Mi}
{{- else if eq $values.resourcesPreset "none" -}}
{}
{{- else -}}
{{- $size := get $presets $values.resourcesPreset | split " " -}}
requests: {cpu: {{ quote $size._0 }}, memory: {{ $size._1 }}, ephemeral-storage: 50Mi}
limits: {cpu: {{ quote $size._2 }}, memory: {{ $size._3 }}, ephemeral-storage: 2Gi}
{{- end -}}
{{- end -}}

{{/* A security context. OpenShift assigns the ids itself, and refuses others. Arguments: the root context and the values. */}}
{{- define "stanchion.securityContext" -}}
{{- $root := index . 0 -}}
{{- $context := omit (index . 1) "enabled" -}}
{{- $adapt := dig "compatibility" "openshift" "adaptSecurityContext" "auto" ($root.Values.global | default dict) -}}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") ($root.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{- if not $context.seLinuxOptions }}{{ $context = omit $context "seLinuxOptions" }}{{ end -}}
{{ toYaml $context }}
{{- end -}}

{{/* The id of the member's user, which may be 0. It is empty if the values have none. */}}
{{- define "stanchion.user" -}}
{{- $context := hasKey .Values.containerSecurityContext "runAsUser" | ternary .Values.containerSecurityContext .Values.podSecurityContext -}}
{{- if hasKey $context "runAsUser" }}{{ int $context.runAsUser }}{{ end -}}
{{- end -}}

{{/* The variables of a restore that extraEnvVarsCM or extraEnvVarsSecret may set, with empty defaults. */}}
{{- define "stanchion.unseen" -}}
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret -}}
ETCD_BACKUP_TO: ""
ETCD_BACKUP_KEY_FILE: ""
ETCD_BACKUP_CREDENTIALS_FILE: ""
ETCD_WAL_DIR: ""
{{- end -}}
{{- end -}}

{{/* The member's settings from all sources, in their precedence. Kubernetes inserts those that the chart does not set. */}}
{{- define "stanchion.effective" -}}
{{- $settings := include "stanchion.settings" . | fromYaml -}}
{{- range $name, $_ := include "stanchion.unseen" . | fromYaml -}}
{{- $settings = merge $settings (dict $name (printf "$(%s)" $name)) -}}
{{- end -}}
{{- range include "stanchion.expand" (list . .Values.extraEnvVars) | fromYamlArray -}}
{{- $_ := set $settings (toString .name) (printf "$(%v)" .name) -}}
{{- end -}}
{{ toYaml $settings }}
{{- end -}}

{{/* The arguments that restore the only member's directory. */}}
{{- define "stanchion.restore" -}}
{{- $settings := include "stanchion.effective" . | fromYaml -}}
- util
{{- with .Values.restore.snapshot }}
- snapshot
- restore
- {{ quote . }}
# Clients that know later revisions must notice the restore.
- --bump-revision=1000000000
- --mark-compacted
{{- else }}
- restore
{{- $flags := dict "from" $settings.ETCD_BACKUP_TO "at" .Values.restore.at }}
{{- $flags = merge $flags (dict "key-file" $settings.ETCD_BACKUP_KEY_FILE "credentials-file" $settings.ETCD_BACKUP_CREDENTIALS_FILE) }}
{{- range $flag, $value := $flags }}
{{- with $value }}
- {{ printf "--%s=%s" $flag . | quote }}
{{- end }}
{{- end }}
{{- end }}
- --name=$(ETCD_NAME)
- --data-dir=$(ETCD_DATA_DIR)
{{- with $settings.ETCD_WAL_DIR }}
- --wal-dir={{ . }}
{{- end }}
- --initial-cluster={{ include "stanchion.list" . }}
- --initial-advertise-peer-urls=$(ETCD_INITIAL_ADVERTISE_PEER_URLS)
# The members of the former cluster must not take this one for theirs.
- --random-token
# The container runs again at each start of the pod.
- --keep-existing
{{- end -}}
