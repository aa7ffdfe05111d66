{{- include "stanchion.complete" . -}}
{{- include "stanchion.refusals" . -}}
{{- include "stanchion.refusedChanges" . -}}
{{- $existing := include "stanchion.existing" . | fromYaml -}}
{{- $members := include "stanchion.members" . | fromYaml -}}
{{- /* The selector and the claims of an existing StatefulSet cannot change. */ -}}
{{- $selector := dig "spec" "selector" "matchLabels" (merge (dict "app.kubernetes.io/component" "etcd") $members) $existing -}}
{{- $claims := dig "spec" "volumeClaimTemplates" list $existing -}}
{{- $secrets := include "stanchion.secrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "stanchion.metadata" (dict "root" .) }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ include "stanchion.name" . }}-headless
  # A member is ready only when a majority runs.
  podManagementPolicy: Parallel
  updateStrategy: {{- include "stanchion.expand" (list . .Values.updateStrategy) | nindent 4 }}
  {{- if .Values.persistentVolumeClaimRetentionPolicy.enabled }}
  persistentVolumeClaimRetentionPolicy: {{- omit .Values.persistentVolumeClaimRetentionPolicy "enabled" | toYaml | nindent 4 }}
  {{- end }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "stanchion.labels" (list . .Values.podLabels) | nindent 8 }}
      {{- with merge dict .Values.podAnnotations (ternary .Values.metrics.podAnnotations dict .Values.metrics.enabled) }}
      annotations: {{- include "stanchion.expand" (list $ .) | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | default (ternary (include "stanchion.name" .) "default" .Values.serviceAccount.create) }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      # A service named etcd would set variables that begin with ETCD_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ toString .Values.terminationGracePeriodSeconds | default 30 }}
      {{- with concat ((.Values.global).imagePullSecrets | default list) .Values.image.pullSecrets .Values.volumePermissions.image.pullSecrets | uniq }}
      imagePullSecrets:
        {{- range . }}
        - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
        {{- end }}
      {{- end }}
      {{- if .Values.podSecurityContext.enabled }}
      securityContext: {{- include "stanchion.securityContext" (list . .Values.podSecurityContext) | nindent 8 }}
      {{- end }}
      {{- range $field, $value := pick .Values "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName"
        "schedulerName" "runtimeClassName" "hostAliases" "shareProcessNamespace" }}
      {{- if $value }}
      {{ $field }}: {{- include "stanchion.expand" (list $ $value) | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- if and .Values.podAntiAffinityPreset (not .Values.affinity) }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $members) }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $apart | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- dict "weight" 100 "podAffinityTerm" $apart | list | toYaml | nindent 12 }}
          {{- end }}
      {{- end }}
      {{- if or .Values.volumePermissions.enabled .Values.initContainers .Values.restore.enabled }}
      initContainers:
        {{- with .Values.initContainers }}
        {{- include "stanchion.expand" (list $ .) | nindent 8 }}
        {{- end }}
        {{- if .Values.volumePermissions.enabled }}
        - name: volume-permissions
          image: {{ include "stanchion.image" (list . .Values.volumePermissions.image) | quote }}
          imagePullPolicy: {{ .Values.volumePermissions.image.pullPolicy }}
          resources: {{- include "stanchion.resources" (list . .Values.volumePermissions) | nindent 12 }}
          command: [chown, -R, "{{ include "stanchion.user" . }}{{ with .Values.podSecurityContext.fsGroup }}:{{ int . }}{{ end }}", /bitnami/etcd]
          securityContext: {runAsUser: 0, runAsNonRoot: false}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
        {{- end }}
        {{- if .Values.restore.enabled }}
        - name: restore
          {{- include "stanchion.container" . | nindent 10 }}
          args: {{- include "stanchion.restore" . | nindent 12 }}
        {{- end }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "stanchion.container" . | nindent 10 }}
          ports:
            {{- range $name, $port := .Values.containerPorts }}
            - {name: {{ $name }}, containerPort: {{ int $port }}}
            {{- end }}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{- $timing := get $.Values $probe }}
          {{- if $timing.enabled }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: metrics}
            {{- omit $timing "enabled" | toYaml | nindent 12 }}
          {{- end }}
          {{- end }}
        {{- with .Values.sidecars }}
        {{- include "stanchion.expand" (list $ .) | nindent 8 }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: members, configMap: {name: {{ include "stanchion.name" . }}-members}}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- range $folder, $secret := $secrets }}
        - {name: {{ $folder }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
        {{- with .Values.backup.existingClaim }}
        - {name: backup, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- include "stanchion.expand" (list $ .) | nindent 8 }}
        {{- end }}
  {{- if $claims }}
  volumeClaimTemplates: {{- toYaml $claims | nindent 4 }}
  {{- else if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - {{ include "stanchion.claim" . | indent 6 | trim }}
  {{- end }}
