{{/* Refuses changes that the existing cluster cannot follow. `helm template` and Argo CD see no cluster, and skip them. */}}
{{- define "stanchion.refusedChanges" -}}
{{- $values := .Values -}}
{{- $name := include "stanchion.name" . -}}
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
{{- $isEtcd := not (include "stanchion.existingSetting" (list . "ETCD_AUTO_JOIN")) -}}
{{- if and $isEtcd (gt (dig "spec" "replicas" 0 $existing | int) 1) (not $values.persistence.enabled) -}}
{{- fail "the members still run etcd and have no volumes, so none of them would add a restarted pod again: save a snapshot, and restore it into a new release" -}}
{{- end -}}
{{- range $claim := dig "spec" "volumeClaimTemplates" list $existing -}}
{{- if eq $claim.metadata.name "data" -}}
{{- $have := mergeOverwrite (dict "accessModes" (list "ReadWriteOnce")) $claim.spec $claim.metadata -}}
{{- $wanted := include "stanchion.claim" $ | fromYaml -}}
{{- /* NOTES.txt tells how to change the size. */ -}}
{{- range $field, $value := omit (merge dict $wanted.spec $wanted.metadata) "resources" -}}
{{- if ne (toJson $value) (get $have $field | toJson) -}}
{{- fail (printf "the claims of a StatefulSet cannot change, and persistence has another %s: keep it, or run `kubectl -n %s delete statefulset %s --cascade=orphan` to change it for new claims" $field $.Release.Namespace $name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $labels := include "stanchion.labels" (list . $values.podLabels) | fromYaml -}}
{{- range $label, $value := dig "spec" "selector" "matchLabels" dict $existing -}}
{{- if ne $value (get $labels $label) -}}
{{- fail (printf "the selector of the StatefulSet cannot change: set the label %s to %s in podLabels" $label $value) -}}
{{- end -}}
{{- end -}}

{{- /* The restore leaves a member on its volume alone, so it must be the one that has created this member. */ -}}
{{- if $values.restore.enabled -}}
{{- $restored := list -}}
{{- range dig "spec" "template" "spec" "initContainers" list $existing }}{{ if eq .name "restore" }}{{ $restored = .args }}{{ end }}{{ end -}}
{{- $old := and $existing (not $restored) -}}
{{- if and (dig "status" "readyReplicas" 0 $existing) (ne (toJson $restored) (include "stanchion.restore" . | fromYamlArray | toJson)) -}}
{{- $old = true -}}
{{- end -}}
{{- /* A StatefulSet labels the claims that it creates. Others were prepared for the restore. */ -}}
{{- if not $existing -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) -}}
{{- $old = dig "metadata" "labels" "app.kubernetes.io/instance" "" $claim -}}
{{- end -}}
{{- if $old -}}
{{- fail (printf "restore.enabled needs an empty volume: set it to false, or first delete the StatefulSet %s and its claims data-%s-N" $name $name) -}}
{{- end -}}
{{- end -}}

{{- $replicas := dig "spec" "replicas" 0 $existing | int -}}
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
