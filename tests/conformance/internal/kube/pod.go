package kube

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
)

// Pod is a pod on the node.
type Pod struct {
	Address string

	node      *Node
	object    podObject
	container container
	// link names the pod's network namespace and its port of the bridge.
	link      string
	dir       string
	deleted   context.Context
	terminate context.CancelFunc
	process   atomic.Pointer[os.Process]
	connected atomic.Bool
	ready     atomic.Bool
	killed    atomic.Bool
}

func newPod(n *Node, wanted podObject, number int) *Pod {
	p := &Pod{
		Address: fmt.Sprintf("10.77.%d.%d", number/250, number%250+2), node: n, object: wanted, container: wanted.Spec.Containers[0],
		link: fmt.Sprint("pod", number),
		dir:  filepath.Join(n.dir, fmt.Sprintf("%s.%s.%d", wanted.Metadata.Namespace, wanted.Metadata.Name, number)),
	}
	p.deleted, p.terminate = context.WithCancel(context.Background())
	return p
}

// Name returns the name of the pod.
func (p *Pod) Name() string { return p.object.Metadata.Name }

// Host returns the pod's name in DNS.
func (p *Pod) Host() string {
	return fmt.Sprintf("%s.%s.%s.svc.cluster.local", p.object.Spec.Hostname, p.object.Spec.Subdomain, p.object.Metadata.Namespace)
}

// Ready returns whether a service would send clients to the pod.
func (p *Pod) Ready() bool { return p.ready.Load() && p.deleted.Err() == nil }

// Kill ends the container with SIGKILL and deletes the pod, as the loss of its node does.
func (p *Pod) Kill() error {
	p.killed.Store(true)
	p.terminate()
	return errors.Join(p.process.Load().Kill(), p.node.api.Call("DELETE", p.path(), nil, nil))
}

// Gone returns whether the pod has ended.
func (p *Pod) Gone() bool { return !p.connected.Load() }

func (p *Pod) path() string { return p.object.Metadata.path("pods/" + p.Name()) }

// live runs the pod until it is deleted. A container that ends is a problem, and does not start again.
func (p *Pod) live() error {
	api := p.node.api
	binding := object{"metadata": object{"name": p.Name()}, "target": object{"kind": "Node", "name": "node"}}
	err := errors.Join(api.Call("POST", p.path()+"/binding", binding, nil), run(`
		ip netns add $1 && ip link add $1 type veth peer name eth0 netns $1 && ip link set $1 master pods up
		ip -n $1 addr add $2/16 dev eth0 && ip -n $1 link set eth0 up && ip -n $1 link set lo up`, p.link, p.Address))
	p.connected.Store(err == nil)
	for _, c := range p.object.Spec.InitContainers {
		var cmd *exec.Cmd
		if err == nil {
			cmd, err = p.start(c)
		}
		if err == nil {
			err = cmd.Wait()
		}
	}
	if err == nil {
		err = p.runContainer()
	}
	if err != nil {
		p.ready.Store(false)
		p.node.report(fmt.Errorf("pod %s: %w; see %s", p.Name(), err, p.dir))
	}
	<-p.deleted.Done()
	// The kubelet removes a pod only after its deletion was requested.
	err = await("the pod is deleted", func() error {
		var now podObject
		if err := api.Call("GET", p.path(), nil, &now); err != nil || now.Metadata.DeletionTimestamp != nil {
			return err
		}
		return errors.New("it is not")
	})
	p.connected.Store(false)
	return errors.Join(err, run(`ip link del $1 && ip netns del $1`, p.link), api.Call("DELETE", p.path(), object{"gracePeriodSeconds": 0}, nil))
}

// runContainer starts the container and probes it until it ends.
func (p *Pod) runContainer() error {
	cmd, err := p.start(p.container)
	if err != nil {
		return err
	}
	p.process.Store(cmd.Process)
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	if err := p.setReady(false); err != nil {
		return err
	}
	// All probes run more often than their period, which shortens a run. A probe fails after the same time.
	alive, lastAlive, lastReady := p.container.StartupProbe, time.Now(), time.Time{}
	// The kubelet renews the files of its pods at different times.
	renew := time.NewTicker(2 * time.Second)
	defer renew.Stop()
	for {
		select {
		case <-renew.C:
			p.renewConfigMaps()
		case status := <-exited:
			if p.killed.Load() {
				return nil
			}
			return fmt.Errorf("the container ended by itself (%v)", status)
		case <-p.deleted.Done():
			return p.stop(exited)
		case <-time.After(300 * time.Millisecond):
		}
		if p.passes(alive) {
			alive, lastAlive = p.container.LivenessProbe, time.Now()
		} else if time.Since(lastAlive) > alive.patience() {
			return errors.Join(errors.New("the container is not live"), p.stop(exited))
		}
		if p.passes(p.container.ReadinessProbe) {
			lastReady = time.Now()
		}
		if ready := time.Since(lastReady) < p.container.ReadinessProbe.patience(); ready != p.ready.Load() {
			if err := p.setReady(ready); err != nil {
				return err
			}
		}
	}
}

func (p *Pod) stop(exited <-chan error) error {
	// The process may have ended just now.
	_ = p.process.Load().Signal(syscall.SIGTERM)
	select {
	case <-exited:
		return nil
	case <-time.After(time.Duration(p.object.Spec.TerminationGracePeriodSeconds) * time.Second):
		return errors.Join(errors.New("the container did not end after SIGTERM"), p.process.Load().Kill())
	}
}

func (p *Pod) setReady(ready bool) error {
	p.ready.Store(ready)
	condition := object{"type": "Ready", "status": "False", "lastTransitionTime": time.Now().UTC().Format(time.RFC3339)}
	if ready {
		condition["status"] = "True"
	}
	status := object{"phase": "Running", "podIP": p.Address, "conditions": []object{condition}}
	return p.node.api.Call("PATCH", p.path()+"/status", object{"status": status}, nil)
}

// patience returns how long a probe may fail.
func (p *probe) patience() time.Duration {
	return time.Duration(p.PeriodSeconds*p.FailureThreshold) * time.Second
}

func (p *Pod) passes(probe *probe) bool {
	if probe == nil {
		return true
	}
	for _, port := range p.container.Ports {
		if port.Name == probe.HTTPGet.Port {
			client := http.Client{Timeout: time.Duration(probe.TimeoutSeconds) * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
			response, err := client.Get(fmt.Sprintf("http://%s:%d%s", p.Address, port.ContainerPort, probe.HTTPGet.Path))
			return err == nil && response.Body.Close() == nil && response.StatusCode < 400
		}
	}
	return false
}
