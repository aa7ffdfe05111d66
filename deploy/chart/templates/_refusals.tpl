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

{{- range $value, $remedy := dict
  "disasterRecovery" "set backup.to or backup.existingClaim"
  "startFromSnapshot" "set restore.enabled and restore.snapshot"
  "defrag" "add ETCD_AUTO_FREE_SPACE=true to extraEnvVars"
  "diagnosticMode" "use kubectl debug" -}}
{{- if (get $values $value | default dict).enabled -}}
{{- fail (printf "%s.enabled is not available: set it to false, and %s" $value $remedy) -}}
{{- end -}}
{{- end -}}
{{- range $value, $remedy := dict
  "configuration" "move the settings to extraEnvVars"
  "existingConfigmap" "move the settings to extraEnvVars"
  "command" "move the flags to extraEnvVars"
  "args" "move the flags to extraEnvVars"
  "lifecycleHooks" "let the members join and leave by themselves"
  "customLivenessProbe" "use livenessProbe"
  "customReadinessProbe" "use readinessProbe"
  "customStartupProbe" "use startupProbe"
  "namespaceOverride" "use --namespace"
  "podAffinityPreset" "use affinity"
  "nodeAffinityPreset.type" "use affinity or nodeSelector"
  "extraVolumeClaimTemplates" "use extraVolumes"
  "service.extraPorts" "add a service to extraDeploy"
  "networkPolicy.extraEgress" "add a policy to extraDeploy" -}}
{{- $found := $values -}}
{{- range splitList "." $value }}{{ $found = get ($found | default dict) . }}{{ end -}}
{{- if $found -}}
{{- fail (printf "%s is not available: remove it, and %s" $value $remedy) -}}
{{- end -}}
{{- end -}}
{{- if eq (toString $values.networkPolicy.allowExternalEgress) "false" -}}
{{- fail "networkPolicy.allowExternalEgress is not available: remove it, and add a policy to extraDeploy" -}}
{{- end -}}
{{- $variables := dict
  "ETCD_ROOT_PASSWORD" "set auth.rbac.rootPassword or auth.rbac.existingSecret"
  "ETCD_INITIAL_CLUSTER" "set replicaCount"
  "ETCD_CONFIG_FILE" "move the settings to extraEnvVars" -}}
{{- range $variable := include "stanchion.expand" (list . $values.extraEnvVars) | fromYamlArray -}}
{{- with get $variables $variable.name -}}
{{- fail (printf "%s in extraEnvVars is not available: remove it, and %s" $variable.name .) -}}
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

{{- with $values.backup -}}
{{- if and .to .existingClaim -}}
{{- fail "backup.to and backup.existingClaim are both set: choose one" -}}
{{- end -}}
{{- if and (or .credentialsSecret .keySecret) (not (or .to .existingClaim)) -}}
{{- fail "the backup has secrets, but no target: set backup.to or backup.existingClaim" -}}
{{- end -}}
{{- end -}}
{{- with $values.restore -}}
{{- if and .enabled (ne (int $values.replicaCount) 1) -}}
{{- fail "restore.enabled needs replicaCount 1: raise it after the restore" -}}
{{- end -}}
{{- if and .enabled (not (or .snapshot $values.backup.to $values.backup.existingClaim)) -}}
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

{{- /* The members have stored these URLs of each other. */ -}}
{{- $before := include "stanchion.existingSetting" (list . "ETCD_INITIAL_ADVERTISE_PEER_URLS") -}}
{{- $after := include "stanchion.url" (list . "$(MY_POD_NAME)" "peer") -}}
{{- if and $before (ne $before $after) -}}
{{- fail (printf "the peer URLs would change from %s to %s: keep auth.peer.secureTransport, containerPorts.peer and clusterDomain, or restore a backup into a new release" $before $after) -}}
{{- end -}}
{{- $existing := include "stanchion.existing" . | fromYaml -}}
{{- if and $existing (ne (empty $existing.spec.volumeClaimTemplates) (not $values.persistence.enabled)) -}}
{{- fail "persistence.enabled cannot change in an existing cluster: restore a backup into a new release" -}}
{{- end -}}
{{- $replicas := dig "spec" "replicas" 0 $existing | int -}}
{{- if and $replicas $values.restore.enabled (ne $replicas 1) -}}
{{- fail "restore.enabled would stop a running cluster: uninstall the release and delete its claims first" -}}
{{- end -}}
{{- if and $replicas (ne $replicas (int $values.replicaCount)) (not (include "stanchion.existingSetting" (list . "ETCD_AUTO_JOIN"))) -}}
{{- fail (printf "the %d members still run etcd, which adds and removes none: keep replicaCount at %d, and change it after this upgrade" $replicas $replicas) -}}
{{- end -}}
{{- if and (gt $replicas 1) (eq (int $values.replicaCount) 1) -}}
{{- fail (printf "one of %d members is no majority, so it could not remove the others: keep replicaCount at 3 or more, or restore a backup into a new release" $replicas) -}}
{{- end -}}
{{- if dig "spec" "template" "spec" "containers" list $existing | toJson | contains "prestop.sh" -}}
{{- fail "each pod of Bitnami's chart would remove its member when it stops, and etcd would not add it again: first upgrade that chart with removeMemberOnContainerTermination=false, and wait for its rollout" -}}
{{- end -}}
{{- if eq (dig "spec" "podManagementPolicy" "" $existing) "OrderedReady" -}}
{{- fail (printf "the StatefulSet starts its pods in order, so a majority would never start: run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps the pods, and repeat the upgrade" .Release.Namespace $name) -}}
{{- end -}}
{{- end -}}
