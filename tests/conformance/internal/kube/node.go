package kube

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

// gateway is the node's address in the network of the pods.
const gateway = "10.77.0.1"

// Node is a kubelet and a name server. Each pod has one container besides its init containers, and gets a new address.
type Node struct {
	api    *Cluster
	dir    string
	images map[string]string

	lock sync.Mutex
	// pods has all pods that were ever started, by their UID.
	pods     map[string]*Pod
	problems []error
}

func startNode(api *Cluster, dir string, images map[string]string) (*Node, error) {
	n := &Node{api: api, dir: dir, images: images, pods: map[string]*Pod{}}
	if err := errors.Join(os.MkdirAll(dir, 0o755), n.serveNames()); err != nil {
		return nil, err
	}
	go func() {
		for ; ; time.Sleep(200 * time.Millisecond) {
			n.report(n.reconcile())
		}
	}()
	return n, nil
}

// reconcile starts new pods and stops deleted ones.
func (n *Node) reconcile() error {
	var list struct{ Items []podObject }
	if err := n.api.Call("GET", "/api/v1/pods", nil, &list); err != nil {
		return err
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	for _, wanted := range list.Items {
		pod := n.pods[wanted.Metadata.UID]
		if pod == nil {
			pod = newPod(n, wanted, len(n.pods)+2)
			n.pods[wanted.Metadata.UID] = pod
			go func() { n.report(pod.live()) }()
		}
		if wanted.Metadata.DeletionTimestamp != nil {
			pod.terminate()
		}
	}
	return nil
}

func (n *Node) report(err error) {
	if err != nil {
		n.lock.Lock()
		defer n.lock.Unlock()
		n.problems = append(n.problems, err)
	}
}

// Problems returns what went wrong since the last call, such as a container that ended or failed its liveness probe.
func (n *Node) Problems() error {
	n.lock.Lock()
	defer n.lock.Unlock()
	problems := n.problems
	n.problems = nil
	return errors.Join(problems...)
}

// Await repeats a check until it passes or the node has a problem.
func (n *Node) Await(what string, check func() error) error {
	var problems error
	err := await(what, func() error {
		if problems = n.Problems(); problems != nil {
			return nil
		}
		return check()
	})
	return errors.Join(err, problems)
}

// Pods returns the pods of a namespace that have an address, by name. The empty name selects all namespaces.
func (n *Node) Pods(namespace string) []*Pod {
	n.lock.Lock()
	defer n.lock.Unlock()
	var pods []*Pod
	for _, pod := range n.pods {
		if pod.connected.Load() && (namespace == "" || pod.object.Metadata.Namespace == namespace) {
			pods = append(pods, pod)
		}
	}
	slices.SortFunc(pods, func(a, b *Pod) int { return strings.Compare(a.Name(), b.Name()) })
	return pods
}

// AwaitRollout waits until a StatefulSet has no pod of an older revision and no further pod, and all are ready.
func (c *Cluster) AwaitRollout(namespace, name string) error {
	return c.Await("the rollout of "+name+" is complete", func() error {
		var set struct {
			Metadata struct{ Generation int }
			Spec     struct{ Replicas int }
			Status   struct{ ObservedGeneration, Replicas, UpdatedReplicas, ReadyReplicas int }
		}
		if err := c.Call("GET", "/apis/apps/v1/namespaces/"+namespace+"/statefulsets/"+name, nil, &set); err != nil {
			return err
		}
		want, have := set.Spec.Replicas, set.Status
		if have.ObservedGeneration != set.Metadata.Generation || have.Replicas != want || have.UpdatedReplicas != want ||
			have.ReadyReplicas != want {
			return fmt.Errorf("%d pods wanted, status %+v", want, have)
		}
		return nil
	})
}
