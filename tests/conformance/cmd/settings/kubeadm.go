package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"sigs.k8s.io/yaml"

	"stanchion.invalid/conformance/internal/harness"
)

// nodeAddress exists only in the judge's network.
const nodeAddress = "192.0.2.10"

// imageTags are kubeadm's own tag and the two forms of Stanchion's. kubeadm chooses the flags by the version in the tag.
var imageTags = []string{"", "0.1.0-kubeadm", "3.7.4-stanchion.0.1.0"}

const kubeadmConfig = `apiVersion: kubeadm.k8s.io/v1beta3
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: %s}
nodeRegistration: {name: node, criSocket: "unix:///none"}
---
apiVersion: kubeadm.k8s.io/v1beta3
kind: ClusterConfiguration
kubernetesVersion: v%s
etcd: {local: {imageTag: %q}}
`

// container has the parts of a manifest that the kubelet would use.
type container struct {
	Command                                     []string
	LivenessProbe, ReadinessProbe, StartupProbe *struct{ HTTPGet struct{ Path string } }
}

func kubeadm(j *harness.Judge) error {
	programs, _ := filepath.Glob(filepath.Join(harness.Root(), ".work/bin/kubeadm-*"))
	if len(programs) == 0 {
		return errors.New("kubeadm is missing: install micromamba, and run setup again")
	}
	if err := commands("ip address add " + nodeAddress + "/32 dev lo"); err != nil {
		return err
	}
	for _, program := range programs {
		release := strings.TrimPrefix(filepath.Base(program), "kubeadm-")
		for _, tag := range harness.Some(imageTags) {
			root := j.Temp("kubeadm-" + release)
			pod, err := generate(program, root, fmt.Sprintf(kubeadmConfig, nodeAddress, release, tag))
			if err == nil {
				err = takeOver(root, pod)
			}
			j.Check(err, "the manifest of kubeadm %s for the tag %q runs etcd, then Stanchion, then etcd on the same data", release, tag)
		}
	}
	return nil
}

// generate lets kubeadm write the certificates and the manifest below `root`. It keeps existing certificates.
func generate(program, root, config string) (container, error) {
	if err := errors.Join(os.MkdirAll(root, 0o700), os.WriteFile(root+"/config.yml", []byte(config), 0o600)); err != nil {
		return container{}, err
	}
	for _, phase := range []string{"certs etcd-ca", "certs etcd-server", "certs etcd-peer", "certs apiserver-etcd-client", "etcd local"} {
		args := strings.Fields("init phase " + phase + " --config=/config.yml")
		if _, err := harness.Output(nil, program, append(args, "--rootfs="+root)...); err != nil {
			return container{}, err
		}
	}
	text, err := os.ReadFile(root + "/etc/kubernetes/manifests/etcd.yaml")
	var pod struct {
		Spec struct{ Containers [1]container }
	}
	err = errors.Join(err, yaml.Unmarshal(text, &pod))
	return pod.Spec.Containers[0], err
}

// takeOver runs the container's command with each server in turn. Each must pass the probes and have the keys of the earlier ones.
func takeOver(root string, pod container) error {
	defer os.RemoveAll(root + "/var/lib/etcd")
	for earlier, release := range []string{"3.6", harness.Ours, "3.6"} {
		command := []string{harness.Tool(release, "etcd")}
		for _, flag := range pod.Command[1:] {
			command = append(command, strings.Replace(flag, "=/", "="+root+"/", 1))
		}
		// The image for kubeadm sets this variable.
		p, err := launch(root, []string{"ETCD_HOLD_CLUSTER_VERSION=true"}, command...)
		if err != nil {
			return err
		}
		err = errors.Join(p.awaitPage("http://127.0.0.1:2381"+pod.StartupProbe.HTTPGet.Path), p.awaitPage("http://127.0.0.1:2381"+pod.LivenessProbe.HTTPGet.Path))
		if err == nil && pod.ReadinessProbe != nil {
			err = p.awaitPage("http://127.0.0.1:2381" + pod.ReadinessProbe.HTTPGet.Path)
		}
		if err == nil {
			err = addKey(root+"/etc/kubernetes/pki/", earlier)
		}
		if err := errors.Join(err, p.stop(harness.Patience)); err != nil {
			return fmt.Errorf("%s: %w", release, err)
		}
	}
	return nil
}

// addKey connects like kube-apiserver, expects a number of keys, and writes another one.
func addKey(pki string, expected int) error {
	files := transport.TLSInfo{
		CertFile: pki + "apiserver-etcd-client.crt", KeyFile: pki + "apiserver-etcd-client.key", TrustedCAFile: pki + "etcd/ca.crt",
	}
	tls, err := files.ClientConfig()
	if err != nil {
		return err
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + nodeAddress + ":2379"}, TLS: tls, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	return harness.Again(context.Background(), func(ctx context.Context) error {
		if _, err := c.Put(ctx, fmt.Sprint("/registry/", expected), "value"); err != nil {
			return err
		}
		found, err := c.Get(ctx, "/registry/", clientv3.WithPrefix())
		if err == nil && len(found.Kvs) != expected+1 {
			return fmt.Errorf("%d keys instead of %d", len(found.Kvs), expected+1)
		}
		return err
	})
}
