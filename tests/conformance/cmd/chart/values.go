package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// refused checks that helm failed with this text.
func refused(err error, text string) error {
	if err == nil || !strings.Contains(err.Error(), text) {
		return fmt.Errorf("expected a refusal with %q, got: %v", text, err)
	}
	return nil
}

func (r *release) template(flags ...string) ([]byte, error) {
	return r.run("helm", append([]string{"template", "app", chart()}, flags...)...)
}

// accepts checks objects with the API server. A template of pods that are not `restricted` causes only a warning there.
func (r *release) accepts(objects []byte) error {
	_, err := r.cluster.Run(objects, "kubectl", "apply", "--server-side", "--dry-run=server", "--warnings-as-errors", "--filename=-")
	return err
}

// values checks the objects that values yield, without running them.
func values(r *release) error {
	render := func(values string) ([]byte, error) {
		return r.template("--set", quick, "--set", values)
	}
	_, err := r.run("helm", "lint", "--strict", chart(), "--set", quick)
	r.j.Check(err, "helm lint")

	for _, accepted := range []struct {
		values string
		want   []string
	}{
		{"replicaCount=5,podAntiAffinityPreset=hard,networkPolicy.allowExternal=false,networkPolicy.ingressNSMatchLabels.team=a",
			[]string{"app-etcd-4=http://app-etcd-4.app-etcd-headless.values.svc.cluster.local:2380", "requiredDuringScheduling"}},
		{"replicaCount=1,persistence.enabled=false,auth.rbac.create=false,auth.token.enabled=false,pdb.create=false", []string{"replicas: 1"}},
		{"service.port=12379,service.type=NodePort,service.nodePorts.clientPort=31379,fullnameOverride=store,pdb.minAvailable=51%",
			[]string{"port: 12379", "nodePort: 31379", "store-headless", "minAvailable: 51%"}},
		{"backup.to=s3://bucket/etcd,backup.credentialsSecret=aws,metrics.enabled=true,auth.client.secureTransport=true,auth.client.useAutoTLS=true",
			[]string{"s3://bucket/etcd", "prometheus.io/scrape", "ETCD_AUTO_TLS"}},
		{"extraEnvVars[0].name=ETCD_LOG_LEVEL,extraEnvVars[0].value=warn,autoCompactionRetention=1000000,image.pullSecrets[0]=pull," +
			"global.imageRegistry=registry.example.com,priorityClassName=high,nodeSelector.disk=ssd,persistence.storageClass=-",
			[]string{`"1000000"`, "registry.example.com/stanchion:0.1.0", `storageClassName: ""`}},
		// A copy of Bitnami's values has these defaults.
		{"nameOverride=,namespaceOverride=,nodeAffinityPreset.type=,networkPolicy.allowExternalEgress=true,service.externalTrafficPolicy=Cluster," +
			"common.exampleValue=common-chart",
			[]string{"serviceName: app-etcd-headless", "memory: 128Mi"}},
		{"resources.limits.memory=100Mi,schedulerName=own,persistentVolumeClaimRetentionPolicy.enabled=true,service.type=LoadBalancer," +
			"service.loadBalancerClass=example.com/own,service.externalTrafficPolicy=Local," +
			"extraDeploy[0].apiVersion=v1,extraDeploy[0].kind=ConfigMap,extraDeploy[0].metadata.name=extra",
			[]string{"whenScaled: Retain", `loadBalancerClass: "example.com/own"`, `externalTrafficPolicy: "Local"`, "name: extra"}},
		{"networkPolicy.allowExternalEgress=false,networkPolicy.extraEgress[0].ports[0].port=443,resourcesPreset=large,pdb.maxUnavailable=0," +
			"metrics.useSeparateEndpoint=true,service.peerPortNameOverride=raft,auth.peer.secureTransport=true,auth.peer.useAutoTLS=true",
			[]string{"port: 53", "port: 443", "memory: 3Gi", "maxUnavailable: 0", "targetPort: metrics", "raft-ssl"}},
		{"extraEnvVars[0].name=ETCD_LISTEN_CLIENT_URLS,extraEnvVars[0].value=http://[::]:2379", []string{"http://[::]:2379"}},
		{"podSecurityContext.enabled=false,extraEnvVars[0].name=A,extraEnvVars[0].value=$(MY_POD_IP)",
			[]string{"runAsUser: 1001", "status.podIP"}},
		{"replicaCount=1,restore.enabled=true,restore.snapshot=/saved.db,extraEnvVars[0].name=ETCD_WAL_DIR,extraEnvVars[0].value=/log/wal," +
			"extraEnvVars[1].name=ETCD_DISASTER_RECOVERY,extraEnvVars[1].value=no,extraVolumes[0].name=log," +
			"extraVolumeMounts[0].name=log,extraVolumeMounts[0].mountPath=/log",
			[]string{"--wal-dir=$(ETCD_WAL_DIR)"}},
		{"replicaCount=1,restore.enabled=true,backup.existingClaim=backup,extraEnvVars[0].name=ETCD_BACKUP_KEY_FILE,extraEnvVars[0].value=/keys",
			[]string{"--key-file=$(ETCD_BACKUP_KEY_FILE)"}},
		{"replicaCount=1,restore.enabled=true,backup.keySecret=keys,extraEnvVarsCM=variables",
			[]string{"--from=$(ETCD_BACKUP_TO)", "--credentials-file=$(ETCD_BACKUP_CREDENTIALS_FILE)", "--wal-dir=$(ETCD_WAL_DIR)",
				"--key-file=/etc/stanchion/backup-keys/keys", "mountPath: /etc/stanchion/backup-keys", `ETCD_WAL_DIR: ""`}},
		{"replicaCount=1,restore.enabled=true,extraEnvVars[0].name=ETCD_BACKUP_TO,extraEnvVars[0].value=s3://bucket",
			[]string{"--from=$(ETCD_BACKUP_TO)"}},
		// The defaults of Bitnami's chart and of parent charts, for values that are otherwise refused.
		{"usePasswordFiles=true,service.ports.peer=2380,service.peerPort=2380,persistence.accessMode=ReadWriteOnce,metrics.podMonitor.scheme=http," +
			"preUpgradeJob.enabled=true,preUpgradeJob.podSecurityContext.fsGroup=1001,preUpgradeJob.containerSecurityContext.privileged=false",
			[]string{"policyTypes: [Ingress, Egress]"}},
	} {
		objects, err := render(accepted.values)
		if err == nil {
			err = r.accepts(objects)
		}
		r.j.Check(errors.Join(err, contains(objects, accepted.want...)), "the API server accepts %.70s", accepted.values)
	}

	objects, err := render("metrics.enabled=true,metrics.podMonitor.enabled=true,metrics.prometheusRule.enabled=true," +
		"auth.peer.secureTransport=true,auth.peer.issuerRef.name=internal")
	rules, read := os.ReadFile(filepath.Join(chart(), "..", "monitoring", "alerts.yml"))
	if have, want := bytes.Count(objects, []byte("alert: ")), bytes.Count(rules, []byte("- alert: ")); have != want {
		err = errors.Join(err, fmt.Errorf("%d of %d alert rules", have, want))
	}
	r.j.Check(errors.Join(err, read, contains(objects, "kind: PodMonitor", "{{ $labels.instance }}", "secretName: app-etcd-peer-tls",
		"/etc/stanchion/peer/tls.key", "/etc/stanchion/peer/ca.crt")), "objects for Prometheus and cert-manager")

	objects, err = render("global.compatibility.openshift.adaptSecurityContext=force")
	r.j.Check(errors.Join(err, lacks(objects, ": 1001")), "OpenShift can assign the ids")

	objects, err = render("volumePermissions.enabled=true,volumePermissions.image.repository=shell,volumePermissions.image.tag=new," +
		"containerSecurityContext.runAsUser=0")
	r.j.Check(errors.Join(err, contains(objects, `"0:1001"`)), "the volume of a member that runs as root belongs to root")

	const restoring = fixed + ",replicaCount=1,restore.enabled=true,restore.snapshot=/saved.db"
	first, err := r.template("--set", restoring)
	second, again := r.template("--set", restoring)
	if !bytes.Equal(first, second) {
		err = errors.New("two renderings differ")
	}
	r.j.Check(errors.Join(err, again), "equal values yield equal objects")

	objects, err = render("extraEnvVarsCM=settings")
	r.j.Check(errors.Join(err, contains(objects, "name: ETCD_INITIAL_CLUSTER\n")), "the chart hides a list of members in a ConfigMap")

	objects, err = r.run("helm", "template", "my.app", chart(), "--set", quick)
	r.j.Check(errors.Join(err, r.accepts(objects), contains(objects, "my-app-etcd-headless")), "the name of a release may have a dot")

	for values, text := range map[string]string{
		"replicaCount=2":                             "replicaCount",
		"containerPorts.metrics=2379":                "a port twice",
		"sidecars[0].ports[0].containerPort=9090":    "a free one",
		"replicas=5":                                 "replicas",
		"image.repository=":                          "push Stanchion's image",
		"image.repository=bitnamilegacy/etcd":        "contains etcd",
		"disasterRecovery.enabled=true":              "set backup.to",
		"auth.client.secureTransport=true":           "exactly one of",
		"auth.peer.existingSecret=tls":               "TLS is off",
		"backup.to=/backup":                          "backup",
		"restore.enabled=true,backup.to=s3://bucket": "needs replicaCount 1",
		"backup.keySecret=keys":                      "no target",
		"metrics.prometheusRule.enabled=true":        "need metrics.enabled",
		"podManagementPolicy=OrderedReady":           "podManagementPolicy",
		"configuration=quota-backend-bytes: 1":       "extraEnvVars",
		"nodeAffinityPreset.type=hard":               "use affinity",
		"pdb.minAvailable=2,pdb.maxUnavailable=1":    "choose one",
		"service.port=1,service.ports.client=2":      "the same port",
		`podLabels.app\.kubernetes\.io/component=db`: "selects the members",
		"extraEnvVars[0].value=/opt/bitnami/etcd/a":  "/etc/stanchion",
		"extraEnvVars[0].name=ETCD_ROOT_PASSWORD":    "auth.rbac.create=true",

		"extraEnvVars[0].name=ETCD_LISTEN_METRICS_URLS,extraEnvVars[0].value=http://0.0.0.0:2381": "set containerPorts.metrics",
		"extraEnvVars[0].name=ETCD_LISTEN_METRICS_URLS,extraEnvVars[0].value=":                    "set containerPorts.metrics",
		"extraEnvVars[0].name=ETCD_LISTEN_CLIENT_URLS,extraEnvVars[0].value=http://0.0.0.0:12379": "set containerPorts.client",
		"extraEnvVars[0].name=ETCD_LISTEN_CLIENT_URLS,extraEnvVars[0].value=https://0.0.0.0:2379": "auth.client.secureTransport",
		"extraEnvVars[0].name=ETCD_LISTEN_CLIENT_URLS,extraEnvVars[0].value=http://[::1]:2379":    "its only URL",
		"extraEnvVars[0].name=ETCD_LISTEN_PEER_URLS,extraEnvVars[0].value=http://127.0.0.1:2380":  "set containerPorts.peer",
		"extraEnvVars[0].name=ETCD_NAME,extraEnvVars[0].value=a":                                  "list of members needs $(MY_POD_NAME)",
		"extraEnvVars[0].name=ETCD_AUTO_JOIN,extraEnvVars[0].value=false":                         "list of members needs true",

		"extraEnvVars[0].name=ETCD_START_FROM_SNAPSHOT,extraEnvVars[0].value=yes": "set restore.enabled",
		"extraEnvVars[0].name=ETCD_CFG_MAX_WALS":                                  "set ETCD_MAX_WALS",
		"extraVolumeClaimTemplates[0].metadata.name=wal":                          "also their mounts",
		"extraVolumes[0].name=tmp":                                                "already has a volume tmp",
		"extraVolumeMounts[0].name=data,extraVolumeMounts[0].mountPath=/tmp/":     "mounts /tmp/ itself",
		"extraVolumeMounts[0].name=empty-dir":                                     "empty-dir, which the pod lacks",
		"sidecars[0].volumeMounts[0].name=etcd-client-certs":                      "one of data, tmp, members, root, token",
	} {
		_, err := render(values)
		r.j.Check(refused(err, text), "helm refuses %s", values)
	}
	return nil
}

func contains(objects []byte, texts ...string) (err error) {
	for _, text := range texts {
		if !bytes.Contains(objects, []byte(text)) {
			err = errors.Join(err, fmt.Errorf("the objects lack %q", text))
		}
	}
	return err
}

func lacks(objects []byte, texts ...string) (err error) {
	for _, text := range texts {
		if bytes.Contains(objects, []byte(text)) {
			err = errors.Join(err, fmt.Errorf("the objects contain %q", text))
		}
	}
	return err
}
