# Values of Bitnami's chart, and of its parent charts, that this chart does not apply. It refuses each with its remedy, unless the
# value is empty or equal to `only`. That is the default there, so a copy of those values is accepted.

disasterRecovery.enabled: {remedy: set backup.to or backup.existingClaim}
startFromSnapshot.enabled: {remedy: set restore.enabled and restore.snapshot}
defrag.enabled: {remedy: add ETCD_AUTO_FREE_SPACE=true to extraEnvVars}
diagnosticMode.enabled: {remedy: use kubectl debug}

configuration: {remedy: move the settings to extraEnvVars}
existingConfigmap: {remedy: move the settings to extraEnvVars}
command: {remedy: move the flags to extraEnvVars}
args: {remedy: move the flags to extraEnvVars}
maxProcs: {remedy: set resources.limits.cpu}
usePasswordFiles: {only: true, remedy: read the password from its file in /etc/stanchion/root}
lifecycleHooks: {remedy: let the members join and leave by themselves}
customLivenessProbe: {remedy: use livenessProbe}
customReadinessProbe: {remedy: use readinessProbe}
customStartupProbe: {remedy: use startupProbe}

kubeVersion: {remedy: use --kube-version}
namespaceOverride: {remedy: use --namespace}
podAffinityPreset: {remedy: use affinity}
nodeAffinityPreset.type: {remedy: use affinity or nodeSelector}
extraVolumeClaimTemplates: {remedy: "also their mounts and ETCD_WAL_DIR; if a cluster has data or its log on such claims, restore a backup into a new release"}
persistence.accessMode: {only: ReadWriteOnce, remedy: use persistence.accessModes}
client.secureTransport: {remedy: use auth.client.secureTransport}
peer.secureTransport: {remedy: use auth.peer.secureTransport}

# The service for clients has no peer port.
service.ports.peer: {only: 2380, remedy: &service add a service to extraDeploy}
service.peerPort: {only: 2380, remedy: *service}
service.nodePorts.peer: {remedy: *service}
service.nodePorts.peerPort: {remedy: *service}
service.extraPorts: {remedy: *service}

metrics.podMonitor.scheme: {only: http, remedy: &plain "let Prometheus use the metrics port, which has no TLS"}
metrics.podMonitor.tlsConfig: {remedy: *plain}

preUpgradeJob.annotations: &job {remedy: &none "expect no job: the members remove surplus ones by themselves"}
preUpgradeJob.podLabels: *job
preUpgradeJob.podAnnotations: *job
preUpgradeJob.podAffinityPreset: *job
preUpgradeJob.nodeAffinityPreset: *job
preUpgradeJob.affinity: *job
preUpgradeJob.nodeSelector: *job
preUpgradeJob.tolerations: *job
preUpgradeJob.resources: *job
preUpgradeJob.startDelay: *job
preUpgradeJob.podAntiAffinityPreset: {only: soft, remedy: *none}
preUpgradeJob.resourcesPreset: {only: micro, remedy: *none}
preUpgradeJob.podSecurityContext: {only: {enabled: true, fsGroup: 1001, fsGroupChangePolicy: Always}, remedy: *none}
preUpgradeJob.containerSecurityContext:
  only: {enabled: true, runAsUser: 1001, runAsGroup: 1001, runAsNonRoot: true, readOnlyRootFilesystem: true,
    capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
  remedy: *none
