package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/kube"
)

// set is the name of the StatefulSet of the release `app`.
const set = "app-etcd"

// quick replaces the default key for tokens, whose generation takes seconds.
const quick = "image.repository=stanchion,auth.token.signMethod=ES256"

func chart() string { return filepath.Join(harness.Root(), "..", "..", "deploy", "chart") }

// release is an installation of a chart, with the means of its clients.
type release struct {
	j         *harness.Judge
	cluster   *kube.Cluster
	namespace string
	password  string
	tls       *tls.Config
	load      *load
}

// with runs a scenario in a new namespace that enforces the pod security level `restricted`.
func (r *release) with(scenario func(*release) error) error {
	labels := map[string]string{"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}
	namespace := map[string]any{"metadata": map[string]any{"name": r.namespace, "labels": labels}}
	if err := r.cluster.Call("POST", "/api/v1/namespaces", namespace, nil); err != nil {
		return err
	}
	err := scenario(r)
	if r.load != nil {
		r.load.stop()
	}
	if len(r.pods()) > 0 {
		_, stopped := r.run("kubectl", "scale", "statefulset", set, "--replicas=0")
		err = errors.Join(err, stopped, r.cluster.AwaitRollout(r.namespace, set))
	}
	return errors.Join(err, r.cluster.Problems())
}

func (r *release) run(program string, args ...string) ([]byte, error) {
	return r.cluster.Run(nil, program, append([]string{"--namespace=" + r.namespace}, args...)...)
}

// helm installs or upgrades the release with these values.
func (r *release) helm(values string) error {
	_, err := r.run("helm", "upgrade", "--install", "app", chart(), "--set", quick, "--set", values)
	return err
}

// install installs the chart, waits for its members and starts the load.
func (r *release) install(members int, values string) error {
	if err := r.helm(values); err != nil {
		return err
	}
	secret, err := r.cluster.Secret(r.namespace, set)
	if err != nil {
		return err
	}
	r.password = string(secret["etcd-root-password"])
	return r.begin(members)
}

func (r *release) begin(members int) error {
	if err := r.cluster.AwaitRollout(r.namespace, set); err != nil {
		return err
	}
	r.load = startLoad(r)
	return r.step("installed", members, func() error { return nil })
}

// step makes a change under load. Then the cluster must have these voters, and each of them all acknowledged writes.
func (r *release) step(what string, members int, change func() error) error {
	r.load.longestPause()
	began := time.Now()
	if err := change(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if err := r.cluster.Await(fmt.Sprintf("there are %d voters", members), func() error { return r.hasVoters(members) }); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	took, pause := time.Since(began), r.load.longestPause()
	err := r.load.awaitWrite(r.cluster)
	for _, pod := range r.pods()[:members] {
		err = errors.Join(err, r.cluster.Await(pod.Name()+" has all writes", func() error { return r.at(pod, r.load.verify) }))
	}
	r.j.Check(errors.Join(err, r.cluster.Problems()), "%s: %s after %.1f s; longest time without a write %.2f s",
		r.namespace, what, took.Seconds(), pause.Seconds())
	return nil
}

// rollout returns the change that upgrades the release and waits for its pods.
func (r *release) rollout(values string) func() error {
	return func() error {
		if err := r.helm(values); err != nil {
			return err
		}
		return r.cluster.AwaitRollout(r.namespace, set)
	}
}

func (r *release) pods() []*kube.Pod { return r.cluster.Pods(r.namespace) }

// hasVoters checks that the first pods are ready, and that each knows exactly these as members, in one cluster.
func (r *release) hasVoters(count int) error {
	pods := r.pods()
	if len(pods) < count {
		return fmt.Errorf("%d pods run", len(pods))
	}
	var clusters []uint64
	for _, pod := range pods[:count] {
		if !pod.Ready() {
			return fmt.Errorf("%s is not ready", pod.Name())
		}
		list, err := r.members(pod)
		if err != nil {
			return err
		}
		voters := slices.DeleteFunc(slices.Clone(list.Members), func(m *etcdserverpb.Member) bool {
			return m.IsLearner || !slices.ContainsFunc(pods[:count], func(p *kube.Pod) bool { return p.Name() == m.Name })
		})
		if len(voters) != count || len(list.Members) != count {
			return fmt.Errorf("%s knows %v", pod.Name(), list.Members)
		}
		clusters = append(clusters, list.Header.ClusterId)
	}
	if len(slices.Compact(clusters)) > 1 {
		return errors.New("the pods belong to different clusters")
	}
	return nil
}

func (r *release) members(pod *kube.Pod) (list *clientv3.MemberListResponse, err error) {
	err = r.at(pod, func(ctx context.Context, c *clientv3.Client) (err error) {
		list, err = c.MemberList(ctx)
		return err
	})
	return list, err
}

// ids returns the ids of the members, sorted.
func (r *release) ids() (ids []uint64, err error) {
	list, err := r.members(r.pods()[0])
	if err != nil {
		return nil, err
	}
	for _, member := range list.Members {
		ids = append(ids, member.ID)
	}
	slices.Sort(ids)
	return ids, nil
}

func (r *release) connect(pod *kube.Pod) (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: []string{pod.Address + ":2379"}, DialTimeout: 10 * time.Second, Logger: zap.NewNop(), TLS: r.tls}
	if r.password != "" {
		config.Username, config.Password = "root", r.password
	}
	return clientv3.New(config)
}

// at makes calls to one pod.
func (r *release) at(pod *kube.Pod, calls func(context.Context, *clientv3.Client) error) error {
	client, err := r.connect(pod)
	if err != nil {
		return fmt.Errorf("%s: %w", pod.Name(), err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return calls(ctx, client)
}
