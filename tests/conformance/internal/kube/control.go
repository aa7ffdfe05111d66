// Package kube runs a Kubernetes cluster without a container runtime: the real API server and controllers, and a
// kubelet of its own that starts pods as processes in network namespaces.
package kube

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/pki"
)

const (
	server = "https://127.0.0.1:6443"
	token  = "administrator"
)

// Cluster is a control plane with one node.
type Cluster struct {
	*Node

	dir  string
	http *http.Client
}

// Tool returns the path of helm or of a program of Kubernetes.
func Tool(name string) string { return filepath.Join(harness.Root(), ".work", "kube", "bin", name) }

// Isolate runs the program again with its own network, mounts and process table, and exits with its status. There it
// returns. All processes of a cluster thus end with the program.
func Isolate() error {
	if os.Getpid() == 1 {
		return run(`
			mount --make-rprivate / && mount -t proc proc /proc && mount -t tmpfs run /run
			ip link set lo up
			ip link add pods type bridge && ip addr add ` + gateway + `/16 dev pods && ip link set pods up`)
	}
	again := exec.Command("/proc/self/exe", os.Args[1:]...)
	again.Stdout, again.Stderr = os.Stdout, os.Stderr
	again.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL,
	}
	if err := again.Start(); err != nil {
		return fmt.Errorf("namespaces need root: %w", err)
	}
	_ = again.Wait()
	os.Exit(again.ProcessState.ExitCode())
	return nil
}

// run executes shell commands until one fails.
func run(script string, args ...string) error {
	_, err := harness.Output(nil, "sh", append([]string{"-ec", script, "sh"}, args...)...)
	return err
}

// Start starts a cluster in an isolated program. images has the server program of each image.
func Start(dir string, images map[string]string) (*Cluster, error) {
	store, err := harness.Start(harness.Ours, filepath.Join(dir, "store"), "--unsafe-no-fsync")
	if err != nil {
		return nil, err
	}
	authority, err := pki.New(filepath.Join(dir, "pki"))
	if err != nil {
		return nil, err
	}
	pair, err := authority.Issue("apiserver", nil)
	if err != nil {
		return nil, err
	}
	var trust *tls.Config
	if trust, err = authority.Client(nil); err != nil {
		return nil, err
	}
	c := &Cluster{dir: dir, http: &http.Client{Transport: &http.Transport{TLSClientConfig: trust}, Timeout: harness.Patience}}
	tokens := filepath.Join(dir, "tokens")
	config := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
		clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}], users: [{name: c, user: {token: %s}}]}`,
		server, authority.CA(), token)
	err = errors.Join(
		os.WriteFile(tokens, []byte(token+",admin,1,system:masters\n"), 0o600),
		os.WriteFile(c.config(), append([]byte("---\n"), bytes.ReplaceAll([]byte(config), []byte("\t"), []byte(" "))...), 0o600),
		c.launch("kube-apiserver", "--etcd-servers="+store.Endpoint, "--bind-address=127.0.0.1", "--advertise-address="+gateway,
			"--tls-cert-file="+pair.Cert, "--tls-private-key-file="+pair.Key, "--token-auth-file="+tokens,
			"--service-account-issuer=judge", "--service-account-key-file="+pair.Cert, "--service-account-signing-key-file="+pair.Key,
			"--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=StorageObjectInUseProtection"))
	if err != nil {
		return nil, err
	}
	if err := await("the API server is ready", func() error { return c.Call("GET", "/readyz", nil, nil) }); err != nil {
		return nil, err
	}
	err = c.launch("kube-controller-manager", "--kubeconfig="+c.config(), "--leader-elect=false", "--secure-port=0",
		"--controllers=statefulset,serviceaccount,garbagecollector")
	if err != nil {
		return nil, err
	}
	c.Node, err = startNode(c, filepath.Join(dir, "node"), images)
	return c, err
}

func (c *Cluster) config() string { return filepath.Join(c.dir, "kubeconfig") }

func (c *Cluster) launch(program string, args ...string) error {
	log, err := os.Create(filepath.Join(c.dir, program+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(Tool(program), args...)
	cmd.Stdout, cmd.Stderr = log, log
	return cmd.Start()
}

// Run runs helm or kubectl on the cluster.
func (c *Cluster) Run(input []byte, program string, args ...string) ([]byte, error) {
	return harness.Output(input, "env", append([]string{"HOME=" + c.dir, "KUBECONFIG=" + c.config(), Tool(program)}, args...)...)
}

// Call sends a request to the API server. PATCH is a merge patch.
func (c *Cluster) Call(method, path string, body, answer any) error {
	var sent []byte
	if body != nil {
		var err error
		if sent, err = json.Marshal(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, server+path, bytes.NewReader(sent))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	received, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= 300:
		return fmt.Errorf("%s %s: %s: %.500s", method, path, response.Status, received)
	case answer != nil:
		return json.Unmarshal(received, answer)
	}
	return nil
}

// Secret returns the values of a secret.
func (c *Cluster) Secret(namespace, name string) (map[string][]byte, error) {
	var secret struct{ Data map[string][]byte }
	err := c.Call("GET", "/api/v1/namespaces/"+namespace+"/secrets/"+name, nil, &secret)
	return secret.Data, err
}

// await repeats a check until it passes.
func await(what string, check func() error) error {
	for deadline := time.Now().Add(harness.Patience); ; time.Sleep(200 * time.Millisecond) {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s until %s: %w", harness.Patience, what, err)
		}
	}
}
