// Package members starts and controls clusters of processes, of real etcd releases and of Stanchion.
//
// Checks of their behaviour belong in the judges.
package members

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"stanchion.invalid/conformance/internal/harness"
)

// Member is a process of a cluster, of a real etcd release or of Stanchion. Several goroutines may call its
// methods, but only one may start and stop it.
type Member struct {
	Name, Release, Dir string
	// Peer is the advertised peer URL, Listen the local one. They differ if a proxy is in between.
	Peer, Listen string
	// Client is the client URL.
	Client string
	// Flags are additional flags of the process.
	Flags []string
	// Env is added to the judge's environment.
	Env []string
	// TLS contains the settings for clients, if the URLs begin with https.
	TLS *tls.Config
	// Wrap is a command that starts the process, for example in a namespace. It must use exec.
	Wrap []string
	// Command precedes the flags, such as "standby".
	Command []string
	// Launch replaces the method Start of the process's command, if it is set.
	Launch func(*exec.Cmd) error

	mu     sync.Mutex
	cmd    *exec.Cmd
	exited chan struct{}
	state  string
}

// New creates a member with free ports, without starting it. Stanchion members keep the cluster version, so
// that another release can take over.
func New(dir, name, release string) (*Member, error) {
	peer, err := harness.FreePort()
	if err != nil {
		return nil, err
	}
	client, err := harness.FreePort()
	if err != nil {
		return nil, err
	}
	url := func(port int) string { return fmt.Sprintf("http://127.0.0.1:%d", port) }
	return &Member{
		Name: name, Release: release, Dir: dir + "/" + name,
		Peer: url(peer), Listen: url(peer), Client: url(client), Flags: flags(release),
	}, nil
}

func flags(release string) []string {
	if release == harness.Ours {
		return []string{"--hold-cluster-version"}
	}
	return nil
}

// Heir returns the same member with another release: same name, directory and addresses. It starts and stops
// no process.
func (m *Member) Heir(release string) *Member {
	return &Member{
		Name: m.Name, Release: release, Dir: m.Dir, Peer: m.Peer, Listen: m.Listen, Client: m.Client,
		Flags: flags(release), Env: m.Env, TLS: m.TLS, Wrap: m.Wrap,
	}
}

// Secure enables TLS for the member and its clients. The flags name its certificates. The member must not be
// running.
func (m *Member) Secure(client *tls.Config, flags ...string) {
	for _, url := range []*string{&m.Peer, &m.Listen, &m.Client} {
		*url = "https://" + m.host(*url)
	}
	m.TLS, m.Flags = client, append(m.Flags, flags...)
}

func (m *Member) host(url string) string { return url[strings.Index(url, "://")+3:] }

func (m *Member) String() string { return m.Name + " (" + m.Release + ")" }

// Start starts the process. With an existing data directory it continues.
func (m *Member) Start(initial, state string) error {
	args := append([]string{
		"--name=" + m.Name, "--data-dir=" + m.Dir, "--logger=zap",
		"--listen-client-urls=" + m.Client, "--advertise-client-urls=" + m.Client,
		"--listen-peer-urls=" + m.Listen, "--initial-advertise-peer-urls=" + m.Peer,
		"--initial-cluster=" + initial, "--initial-cluster-state=" + state, "--initial-cluster-token=members",
	}, m.Flags...)
	log, err := os.OpenFile(m.Dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	line := slices.Concat(m.Wrap, []string{harness.Tool(m.Release, "etcd")}, m.Command, args)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(os.Environ(), m.Env...)
	cmd.Stdout, cmd.Stderr = log, log
	// The member ends with the judge in any case.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	launch := m.Launch
	if launch == nil {
		launch = (*exec.Cmd).Start
	}
	if err := launch(cmd); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cmd, m.exited, m.state = cmd, exited, state
	return nil
}

// Restart starts the process with its first settings. A member that was to join, but was refused, must not
// create its own cluster.
func (m *Member) Restart(initial string) error {
	m.mu.Lock()
	state := m.state
	m.mu.Unlock()
	return m.Start(initial, state)
}

// Join starts a member that was added, and waits until it responds. It may be refused and end several times,
// because the other members learn of the addition at different times.
func (m *Member) Join(initial string) error {
	started := false
	err := Retry(harness.Patience, func() error {
		if !started || !m.Runs() {
			if err := m.Start(initial, "existing"); err != nil {
				return err
			}
			started = true
		}
		if err := m.listens(); err != nil {
			return err
		}
		_, err := m.Status()
		return err
	})
	if err != nil {
		return fmt.Errorf("%s cannot join: %w\n%s", m, err, m.LastLines())
	}
	return nil
}

// Exited returns a channel that is closed when the last started process has ended.
func (m *Member) Exited() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.exited
}

// Runs returns whether the process is running.
func (m *Member) Runs() bool {
	exited := m.Exited()
	if exited == nil {
		return false
	}
	select {
	case <-exited:
		return false
	default:
		return true
	}
}

// PID returns the process id.
func (m *Member) PID() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cmd.Process.Pid
}

// HasCrashed returns whether the process has ended with another signal than those of Kill and Stop.
func (m *Member) HasCrashed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.exited:
		status := m.cmd.ProcessState.Sys().(syscall.WaitStatus)
		return status.Signaled() && status.Signal() != syscall.SIGKILL && status.Signal() != syscall.SIGTERM
	default:
		return false
	}
}

// Signal sends a signal to the process.
func (m *Member) Signal(s syscall.Signal) error { return syscall.Kill(m.PID(), s) }

// Kill ends the process with SIGKILL and waits for its end.
func (m *Member) Kill() {
	if m.Runs() {
		_ = m.Signal(syscall.SIGKILL)
		<-m.Exited()
	}
}

// Stop sends SIGTERM to the process and waits for its end.
func (m *Member) Stop() error {
	_ = m.Signal(syscall.SIGTERM)
	err := m.AwaitExit()
	if err != nil {
		m.Kill()
	}
	return err
}

// AwaitExit waits for the end of the process.
func (m *Member) AwaitExit() error {
	return Retry(harness.Patience, func() error {
		select {
		case <-m.Exited():
			return nil
		case <-time.After(time.Second):
			return fmt.Errorf("%s did not end within %s", m, harness.Patience)
		}
	})
}

// Connect returns a client for this member only.
func (m *Member) Connect() (*clientv3.Client, error) { return ConnectWith(m.TLS, m.Client) }

// Connect returns a client for the members at these URLs.
func Connect(urls ...string) (*clientv3.Client, error) { return ConnectWith(nil, urls...) }

// ConnectWith returns a client with TLS.
func ConnectWith(config *tls.Config, urls ...string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: urls, DialTimeout: 5 * time.Second, Logger: zap.NewNop(), MaxCallRecvMsgSize: 1 << 30, TLS: config,
	})
}

// With runs one call against this member only.
func (m *Member) With(limit time.Duration, call func(context.Context, *clientv3.Client) error) error {
	c, err := m.Connect()
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return call(ctx, c)
}

// longestTry is the longest time that one call and the following pause count for. A longer time means that
// the machine was paused, and the members with it.
const longestTry = 25 * time.Second

// Retry repeats a call that may fail for some time, as during an election.
func Retry(limit time.Duration, call func() error) error {
	for {
		began := time.Now()
		err := call()
		if err == nil || limit <= 0 {
			return err
		}
		time.Sleep(50 * time.Millisecond)
		limit -= min(time.Since(began), longestTry)
	}
}

// ErrEnded means that the process has ended.
var ErrEnded = errors.New("the process has ended")

// Calmly repeats a call at this member while its error is transient, because leaders may change in a busy
// cluster. The request may be executed several times.
func (m *Member) Calmly(call func(context.Context, *clientv3.Client) error) error {
	var final error
	err := Retry(harness.Patience, func() error {
		final = nil
		err := m.With(20*time.Second, call)
		if err != nil && !harness.Transient(err) {
			final, err = err, nil
		}
		return err
	})
	return errors.Join(final, err)
}

// listens returns whether clients can connect. A client that connects too early makes longer and longer
// pauses.
func (m *Member) listens() error {
	conn, err := net.DialTimeout("tcp", m.host(m.Client), 5*time.Second)
	if err != nil {
		return err
	}
	return conn.Close()
}

// AwaitReady waits until the member answers a linearizable read.
func (m *Member) AwaitReady() error {
	var ended error
	err := Retry(harness.Patience, func() error {
		if !m.Runs() {
			ended = ErrEnded
			return nil
		}
		if err := m.listens(); err != nil {
			return err
		}
		return m.With(10*time.Second, func(ctx context.Context, c *clientv3.Client) error {
			_, err := c.Get(ctx, "ready?")
			return err
		})
	})
	if err = errors.Join(ended, err); err != nil {
		return fmt.Errorf("%s is not ready: %w\n%s", m, err, m.LastLines())
	}
	return nil
}

// LastLines returns the newest lines of the member's log.
func (m *Member) LastLines() string {
	text, err := os.ReadFile(m.Dir + ".log")
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return strings.Join(lines[max(0, len(lines)-8):], "\n")
}

// Status returns the status that the member reports.
func (m *Member) Status() (*clientv3.StatusResponse, error) {
	var status *clientv3.StatusResponse
	err := m.With(10*time.Second, func(ctx context.Context, c *clientv3.Client) error {
		var err error
		status, err = c.Status(ctx, m.Client)
		return err
	})
	return status, err
}
