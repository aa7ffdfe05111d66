// This file runs HAProxy with one port for each member. The streams of several clients share its connections to a member.

package streams

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const haproxyDefaults = `global
  nbthread 1
  maxconn 400
defaults
  mode http
  http-reuse always
  retries 0
  timeout connect 3m
  timeout client 10m
  timeout server 10m
`

const haproxyPort = `listen m%d
  bind %s proto h2
  server member %s proto h2
`

type haproxy struct{ process *exec.Cmd }

// startHAProxy also returns the proxy's address for each target.
func startHAProxy(dir string, targets []string) (*haproxy, []string, error) {
	config := haproxyDefaults
	var addresses []string
	for number, target := range targets {
		port, err := harness.FreePort()
		if err != nil {
			return nil, nil, err
		}
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", port))
		config += fmt.Sprintf(haproxyPort, number, addresses[number], target)
	}
	path := filepath.Join(dir, "haproxy.cfg")
	if err := os.WriteFile(path, []byte(config), 0o644); err != nil {
		return nil, nil, err
	}
	home := filepath.Join(harness.Root(), ".work", "haproxy")
	process := exec.Command(filepath.Join(home, "haproxy"), "-db", "-f", path)
	process.Env = append(os.Environ(), "LD_LIBRARY_PATH="+home)
	process.Stderr = os.Stderr
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		return nil, nil, err
	}
	proxy := &haproxy{process}
	if err := members.Retry(harness.Patience, func() error { return accept(addresses) }); err != nil {
		proxy.stop()
		return nil, nil, fmt.Errorf("HAProxy does not listen: %w", err)
	}
	return proxy, addresses, nil
}

// accept returns an error unless all addresses accept connections.
func accept(addresses []string) error {
	for _, address := range addresses {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		conn.Close()
	}
	return nil
}

func (h *haproxy) stop() {
	_ = h.process.Process.Kill()
	_ = h.process.Wait()
}
