{{/* Refuses values that would not have the effect that the user expects. values.schema.json checks their form. */}}
{{- define "stanchion.refusals" -}}
{{- $values := .Values -}}
{{- $name := include "stanchion.name" . -}}

{{- if not $values.image.repository -}}
{{- fail "image.repository is empty: push Stanchion's image to your registry, and set image.registry and image.repository" -}}
{{- end -}}
{{- if regexMatch "(^|/)(bitnami[a-z]*|milvusdb|coreos|etcd-development)/etcd$" $values.image.repository -}}
{{- fail (printf "image.repository is %s, which contains etcd: set image.registry, image.repository and image.tag to Stanchion's image" $values.image.repository) -}}
{{- end -}}
{{- /* Kubernetes appends 11 characters to the name for a label of the pods. */ -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s has more than 52 characters: set fullnameOverride" $name) -}}
{{- end -}}

{{- range $path, $rule := .Files.Get "unavailable.yaml" | fromYaml -}}
{{- $found := $values -}}
{{- range splitList "." $path }}{{ $found = get (kindIs "map" $found | ternary $found dict) . }}{{ end -}}
{{- include "stanchion.unavailable" (dict "path" $path "found" $found "only" (get $rule "only") "remedy" $rule.remedy) -}}
{{- end -}}
{{- if and $values.removeMemberOnContainerTermination (gt (int $values.replicaCount) 1) -}}
{{- fail "removeMemberOnContainerTermination is not available: set it to false, and before a takeover upgrade Bitnami's chart with that" -}}
{{- end -}}
{{- if and (eq (toString $values.auth.rbac.allowNoneAuthentication) "false") (not (include "stanchion.rbac" .)) -}}
{{- fail "auth.rbac.allowNoneAuthentication is false, but access control is off: set it or auth.rbac.create to true" -}}
{{- end -}}
{{- range $value, $labels := pick $values "commonLabels" "podLabels" -}}
{{- if ne (get $labels "app.kubernetes.io/component" | default "etcd") "etcd" -}}
{{- fail (printf "%s changes the label app.kubernetes.io/component, which selects the members: remove that label" $value) -}}
{{- end -}}
{{- end -}}
{{- if and (toString $values.pdb.minAvailable) (toString $values.pdb.maxUnavailable) $values.pdb.create -}}
{{- fail "pdb.minAvailable and pdb.maxUnavailable are both set: choose one" -}}
{{- end -}}
{{- if ne (values $values.containerPorts | toStrings | uniq | len) (len $values.containerPorts) -}}
{{- fail "containerPorts has a port twice: give client, peer and metrics one each" -}}
{{- end -}}
{{- range include "stanchion.expand" (list . $values.sidecars) | fromYamlArray }}{{ range .ports -}}
{{- if eq (int .containerPort) (int $values.containerPorts.metrics) -}}
{{- fail "a sidecar has the port of the member's probes: set containerPorts.metrics to a free one" -}}
{{- end -}}
{{- end }}{{ end -}}
{{- with $values.service -}}
{{- if not (has (int .ports.client) (list 2379 (include "stanchion.port" $ | int))) -}}
{{- fail "service.ports.client differs from service.port, to which the parent chart connects: set both to the same port" -}}
{{- end -}}
{{- end -}}
{{- $variables := dict
  "ETCD_ROOT_PASSWORD" "set auth.rbac.create=true with auth.rbac.rootPassword or auth.rbac.existingSecret"
  "ETCD_INITIAL_CLUSTER" "set replicaCount"
  "ETCD_CONFIG_FILE" "move the settings to extraEnvVars"
  "ETCD_CONF_FILE" "move the settings to extraEnvVars"
  "ETCD_INIT_SNAPSHOT_FILENAME" "set restore.enabled and restore.snapshot" -}}
{{- /* Switches of the scripts in Bitnami's image. */ -}}
{{- $switches := dict
  "ETCD_START_FROM_SNAPSHOT" "set restore.enabled and restore.snapshot"
  "ETCD_DISASTER_RECOVERY" "set backup.to or backup.existingClaim" -}}
{{- /* The list of members depends on these settings. */ -}}
{{- $settings := include "stanchion.settings" . | fromYaml -}}
{{- $fixed := pick $settings "ETCD_AUTO_JOIN" "ETCD_NAME" "ETCD_INITIAL_CLUSTER_FILE" "ETCD_INITIAL_ADVERTISE_PEER_URLS" -}}
{{- range $variable := include "stanchion.expand" (list . $values.extraEnvVars) | fromYamlArray -}}
{{- $key := toString $variable.name -}}
{{- $remedy := get $variables $key -}}
{{- if not (has (toString $variable.value) (list "no" "false" "0")) }}{{ $remedy = get $switches $key | default $remedy }}{{ end -}}
{{- if hasPrefix "ETCD_CFG_" $key }}{{ $remedy = print "set " (replace "_CFG_" "_" $key) }}{{ end -}}
{{- with $remedy -}}
{{- fail (printf "%s in extraEnvVars is not available: remove it, and %s" $variable.name .) -}}
{{- end -}}
{{- if and (hasKey $fixed $key) (ne (toString $variable.value) (get $fixed $key)) -}}
{{- fail (printf "%s in extraEnvVars is not available: remove it; the chart's list of members needs %s" $key (get $fixed $key)) -}}
{{- end -}}
{{- /* The services, the peers and the probes connect to the pod's address, with the chart's scheme and port. */ -}}
{{- range $kind, $port := $values.containerPorts -}}
{{- if eq $key (printf "ETCD_LISTEN_%s_URLS" (upper $kind)) -}}
{{- $url := get $settings $key -}}
{{- $reached := printf `(^|,) *%s://(0\.0\.0\.0|\[::\]|\[?\$\(\w+\)\]?):%d *(,|$)` (splitList ":" $url | first) (int $port) -}}
{{- if not (regexMatch $reached (toString $variable.value)) -}}
{{- /* A plain URL next to one with TLS would admit clients without a certificate. */ -}}
{{- if and (ne $kind "metrics") (hasPrefix "http:" $url) (toString $variable.value | contains "https:") -}}
{{- fail (printf "%s in extraEnvVars has TLS, but the chart's is off: replace the variables for TLS by auth.%s.secureTransport, .existingSecret and .enableAuthentication" $key $kind) -}}
{{- end -}}
{{- fail (printf "%s in extraEnvVars lacks %s: make that its only URL with this port, or remove the variable and set containerPorts.%s" $key $url $kind) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and (toString $variable.value | contains "/opt/bitnami/") (not (toJson $values.extraVolumeMounts | contains "/opt/bitnami")) -}}
{{- fail (printf "%s in extraEnvVars names a path of Bitnami's image: use the folders client, peer, token and root in /etc/stanchion" $variable.name) -}}
{{- end -}}
{{- end -}}

{{- /* Kubernetes may notice these only when it creates a pod, after the former one has stopped. */ -}}
{{- $volumes := concat (list "data" "tmp" "members") (include "stanchion.secrets" . | fromYaml | keys | sortAlpha) -}}
{{- if $values.backup.existingClaim }}{{ $volumes = append $volumes "backup" }}{{ end -}}
{{- range include "stanchion.expand" (list . $values.extraVolumes) | fromYamlArray -}}
{{- if has .name $volumes }}{{ fail (printf "the pod already has a volume %s: rename the one in extraVolumes" .name) }}{{ end -}}
{{- $volumes = append $volumes .name -}}
{{- end -}}
{{- $mounts := include "stanchion.expand" (list . $values.extraVolumeMounts) | fromYamlArray -}}
{{- range $mounts -}}
{{- if has (toString .mountPath | clean) (list "/tmp" "/bitnami/etcd") -}}
{{- fail (printf "the chart mounts %s itself: remove it from extraVolumeMounts" .mountPath) -}}
{{- end -}}
{{- end -}}
{{- range $containers := list $values.sidecars $values.initContainers -}}
{{- range include "stanchion.expand" (list $ $containers) | fromYamlArray }}{{ $mounts = concat $mounts (.volumeMounts | default list) }}{{ end -}}
{{- end -}}
{{- range $mounts -}}
{{- if not (has .name $volumes) -}}
{{- fail (printf "a container mounts the volume %s, which the pod lacks: add it to extraVolumes, or use one of %s" .name (join ", " $volumes)) -}}
{{- end -}}
{{- end -}}

{{- range $kind, $tls := pick $values.auth "client" "peer" -}}
{{- $sources := list $tls.existingSecret $tls.issuerRef $tls.useAutoTLS | compact | len -}}
{{- if and $tls.secureTransport (ne $sources 1) -}}
{{- fail (printf "auth.%s.secureTransport needs exactly one of existingSecret, issuerRef and useAutoTLS" $kind) -}}
{{- end -}}
{{- if and (not $tls.secureTransport) (or $tls.existingSecret $tls.issuerRef $tls.enableAuthentication) -}}
{{- fail (printf "auth.%s has values for TLS, but TLS is off: set auth.%s.secureTransport to true" $kind $kind) -}}
{{- end -}}
{{- if and $tls.useAutoTLS $tls.enableAuthentication -}}
{{- fail (printf "auth.%s.enableAuthentication needs an authority: replace useAutoTLS by existingSecret or issuerRef" $kind) -}}
{{- end -}}
{{- end -}}

{{- $target := get (include "stanchion.effective" . | fromYaml) "ETCD_BACKUP_TO" -}}
{{- with $values.backup -}}
{{- if and .to .existingClaim -}}
{{- fail "backup.to and backup.existingClaim are both set: choose one" -}}
{{- end -}}
{{- if and (or .credentialsSecret .keySecret) (not $target) -}}
{{- fail "the backup has secrets, but no target: set backup.to or backup.existingClaim" -}}
{{- end -}}
{{- end -}}
{{- with $values.restore -}}
{{- if and .enabled (ne (int $values.replicaCount) 1) -}}
{{- fail "restore.enabled needs replicaCount 1: raise it after the restore" -}}
{{- end -}}
{{- if and .enabled (not (or .snapshot $target)) -}}
{{- fail "restore.enabled has no source: set backup.to, backup.existingClaim or restore.snapshot" -}}
{{- end -}}
{{- if and .at .snapshot -}}
{{- fail "restore.at selects a state of the backup, but restore.snapshot is set: choose one" -}}
{{- end -}}
{{- end -}}
{{- if and $values.console.writes (not $values.console.enabled) -}}
{{- fail "console.writes needs console.enabled" -}}
{{- end -}}
{{- if and (or $values.metrics.podMonitor.enabled $values.metrics.prometheusRule.enabled) (not $values.metrics.enabled) -}}
{{- fail "metrics.podMonitor and metrics.prometheusRule need metrics.enabled" -}}
{{- end -}}
{{- if and $values.volumePermissions.enabled (not (and $values.volumePermissions.image.repository (or $values.volumePermissions.image.tag $values.volumePermissions.image.digest))) -}}
{{- fail "volumePermissions.enabled needs an image with chown: set volumePermissions.image.repository and .tag" -}}
{{- end -}}
{{- if and $values.volumePermissions.enabled (not (include "stanchion.user" .)) -}}
{{- fail "volumePermissions.enabled needs the id of the owner: set podSecurityContext.runAsUser" -}}
{{- end -}}
{{- end -}}

{{/* Refuses a value of unavailable.yaml. Arguments: path, found, only and remedy. */}}
{{- define "stanchion.unavailable" -}}
{{- if kindIs "map" .found -}}
{{- range $key, $found := .found -}}
{{- $only := get (kindIs "map" $.only | ternary $.only dict) $key -}}
{{- include "stanchion.unavailable" (dict "path" (print $.path "." $key) "found" $found "only" $only "remedy" $.remedy) -}}
{{- end -}}
{{- else if and (toString .found) (or .found .only) (ne (toJson .found) (toJson .only)) -}}
{{- fail (printf "%s is not available: remove it, and %s" .path .remedy) -}}
{{- end -}}
{{- end -}}
