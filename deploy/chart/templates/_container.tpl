{{/* The fields that the containers of the member and of a restore share. */}}
{{- define "stanchion.container" -}}
{{- $extra := include "stanchion.expand" (list . .Values.extraEnvVars) | fromYamlArray -}}
{{- $settings := include "stanchion.settings" . | fromYaml -}}
{{- range $extra }}{{ $settings = omit $settings .name }}{{ end -}}
image: {{ include "stanchion.image" (list . .Values.image) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: [/usr/local/bin/stanchion]
env:
  - name: MY_POD_NAME
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  {{- range $name, $value := $settings }}
  - name: {{ $name }}
    value: {{ quote $value }}
  {{- end }}
  {{- with $extra }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
envFrom:
  {{- with .Values.extraEnvVarsCM }}
  - configMapRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
  {{- with .Values.extraEnvVarsSecret }}
  - secretRef: {name: {{ tpl . $ | quote }}}
  {{- end }}
{{- end }}
{{- if values .Values.resources | compact }}
resources: {{- toYaml .Values.resources | nindent 2 }}
{{- else }}
resources:
  requests: {cpu: 100m, memory: 128Mi}
{{- end }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{- include "stanchion.securityContext" (list . .Values.containerSecurityContext) | nindent 2 }}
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

{{/* The arguments that restore the only member's directory. */}}
{{- define "stanchion.restore" -}}
{{- $settings := include "stanchion.settings" . | fromYaml -}}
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
- --initial-cluster={{ include "stanchion.list" . }}
- --initial-advertise-peer-urls=$(ETCD_INITIAL_ADVERTISE_PEER_URLS)
# The members of the former cluster must not take this one for theirs.
- --initial-cluster-token=restored-{{ randAlphaNum 8 }}
{{- end -}}
