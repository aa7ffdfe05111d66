package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// process is a server that has only the given arguments and variables, unlike those of the harness.
type process struct {
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// launch starts a command in `dir`. Its output replaces the file `output` there.
func launch(dir string, env []string, command ...string) (*process, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	p := &process{cmd: exec.Command(command[0], command[1:]...), log: filepath.Join(dir, "output"), exited: make(chan struct{})}
	log, err := os.Create(p.log)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p.cmd.Dir, p.cmd.Env, p.cmd.Stdout, p.cmd.Stderr = dir, append([]string{}, env...), log, log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = p.cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

func (p *process) output() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

// await waits until a condition holds. It fails at once if the process ends.
func (p *process) await(holds func() bool) error {
	for deadline := time.Now().Add(harness.Patience); !holds(); {
		select {
		case <-p.exited:
			said := p.output()
			return fmt.Errorf("it has ended: %s", strings.TrimSpace(said[max(0, len(said)-600):]))
		case <-time.After(20 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no result after %s; see %s", harness.Patience, p.log)
		}
	}
	return nil
}

// awaitPage waits until one of the URLs answers with status 200.
func (p *process) awaitPage(urls ...string) error {
	return p.await(func() bool {
		for _, url := range urls {
			if _, err := page(url); err == nil {
				return true
			}
		}
		return false
	})
}

// stop sends SIGTERM and waits for the end.
func (p *process) stop(limit time.Duration) error {
	defer p.kill()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
		return nil
	case <-time.After(limit):
		return fmt.Errorf("it runs %s after SIGTERM", limit)
	}
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.exited
}

func page(url string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", url, response.Status)
	}
	return string(body), err
}

// member has the directory and the ports of a member.
type member struct {
	dir                 string
	client, peer, spare int
}

func newMember(dir string) (m member, err error) {
	m.dir = dir
	for _, port := range []*int{&m.client, &m.peer, &m.spare} {
		if *port, err = harness.FreePort(); err != nil {
			break
		}
	}
	return m, err
}

func local(port int) string { return fmt.Sprintf("http://127.0.0.1:%d", port) }

// command returns the command line of a release. `flags` override the usual ones.
func (m member) command(release string, flags ...string) []string {
	return append([]string{
		harness.Tool(release, "etcd"), "--name=m", "--data-dir=data",
		"--listen-client-urls=" + local(m.client), "--advertise-client-urls=" + local(m.client),
		"--listen-peer-urls=" + local(m.peer), "--initial-advertise-peer-urls=" + local(m.peer),
	}, flags...)
}

// start starts a release and waits until it is healthy. After an error, the process has ended.
func (m member) start(release string, env []string, flags ...string) (*process, error) {
	p, err := launch(m.dir, env, m.command(release, flags...)...)
	if err != nil {
		return nil, err
	}
	if err := p.awaitPage(local(m.client)+"/health", local(m.spare)+"/health"); err != nil {
		p.kill()
		return nil, err
	}
	return p, nil
}

// cluster starts one member of each release and waits until all are healthy. `peerURL` returns the advertised URL of a member.
func cluster(dir string, releases []string, peerURL func(at, port int) string, flags ...string) ([]member, func(), error) {
	var members []member
	var initial []string
	var running []*process
	kill := func() {
		for _, p := range running {
			p.kill()
		}
	}
	for at := range releases {
		m, err := newMember(filepath.Join(dir, fmt.Sprint(at)))
		if err != nil {
			return nil, kill, err
		}
		members, initial = append(members, m), append(initial, fmt.Sprintf("m%d=%s", at, peerURL(at, m.peer)))
	}
	for at, m := range members {
		url := peerURL(at, m.peer)
		scheme, _, _ := strings.Cut(url, ":")
		p, err := launch(m.dir, nil, append(m.command(releases[at],
			fmt.Sprintf("--name=m%d", at), "--initial-cluster="+strings.Join(initial, ","), "--initial-advertise-peer-urls="+url,
			fmt.Sprintf("--listen-peer-urls=%s://0.0.0.0:%d", scheme, m.peer),
			fmt.Sprintf("--listen-client-urls=http://0.0.0.0:%d", m.client)), flags...)...)
		if err != nil {
			return nil, kill, err
		}
		running = append(running, p)
	}
	for at, p := range running {
		if err := p.awaitPage(local(members[at].client) + "/health"); err != nil {
			return nil, kill, err
		}
	}
	return members, kill, nil
}
