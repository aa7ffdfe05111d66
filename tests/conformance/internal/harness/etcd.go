package harness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sort"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Releases are the tested etcd releases, oldest first.
var Releases = []string{"3.4", "3.5", "3.6", "3.7"}

// Ours selects Stanchion where a release is expected. It accepts etcd's flags, so judges start both in the
// same way.
const Ours = "ours"

// Etcd is a running single-member cluster, of a real etcd release or of Stanchion.
type Etcd struct {
	Release  string
	DataDir  string
	Endpoint string

	cmd    *exec.Cmd
	exited chan struct{}
	log    string
}

// Start starts a member on a data directory and waits until it answers a linearizable read.
func Start(release, dataDir string, flags ...string) (*Etcd, error) {
	port, err := FreePort()
	if err != nil {
		return nil, err
	}
	return StartAt(release, dataDir, fmt.Sprintf("127.0.0.1:%d", port), flags...)
}

// StartAt starts a member with a given client address.
func StartAt(release, dataDir, address string, flags ...string) (*Etcd, error) {
	e, err := launchAt(release, dataDir, address, flags...)
	if err != nil {
		return nil, err
	}
	if err := e.awaitReady(Patience); err != nil {
		e.Kill()
		return nil, fmt.Errorf("etcd %s on %s: %w\n%s", release, dataDir, err, e.lastLogLines(12))
	}
	return e, nil
}

// Launch starts a member without waiting for it.
func Launch(release, dataDir string, flags ...string) (*Etcd, error) {
	port, err := FreePort()
	if err != nil {
		return nil, err
	}
	return launchAt(release, dataDir, fmt.Sprintf("127.0.0.1:%d", port), flags...)
}

func launchAt(release, dataDir, address string, flags ...string) (*Etcd, error) {
	peer, err := FreePort()
	if err != nil {
		return nil, err
	}
	client := "http://" + address
	args := append([]string{
		"--name=judge", "--data-dir=" + dataDir,
		"--listen-client-urls=" + client, "--advertise-client-urls=" + client,
		fmt.Sprintf("--listen-peer-urls=http://127.0.0.1:%d", peer),
		"--initial-advertise-peer-urls=" + PeerURL, "--initial-cluster=judge=" + PeerURL,
		"--initial-cluster-token=conformance",
	}, flags...)
	return run(&Etcd{Release: release, DataDir: dataDir, Endpoint: client}, args)
}

// StartProxy starts the `gateway` or the `grpc-proxy` of a release in front of a cluster, and waits until it answers a
// linearizable read. The result represents the proxy, and `dir` becomes its data directory.
func StartProxy(release, kind, dir string, endpoints ...string) (*Etcd, error) {
	port, err := FreePort()
	if err != nil {
		return nil, err
	}
	address := fmt.Sprintf("127.0.0.1:%d", port)
	args := []string{kind, "start", "--listen-addr=" + address, "--endpoints=" + strings.Join(endpoints, ",")}
	if kind == "grpc-proxy" {
		args = append(args, "--advertise-client-url="+address, "--data-dir="+dir)
	}
	e, err := run(&Etcd{Release: release, DataDir: dir, Endpoint: "http://" + address}, args)
	if err != nil {
		return nil, err
	}
	if err := e.awaitReady(Patience); err != nil {
		e.Kill()
		return nil, fmt.Errorf("%s of %s: %w\n%s", kind, release, err, e.lastLogLines(12))
	}
	return e, nil
}

// run starts the process of e.
func run(e *Etcd, args []string) (*Etcd, error) {
	if err := os.MkdirAll(filepath.Dir(e.DataDir), 0o755); err != nil {
		return nil, err
	}
	e.log, e.exited = e.DataDir+".log", make(chan struct{})
	logFile, err := os.OpenFile(e.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer logFile.Close()
	e.cmd = exec.Command(Tool(e.Release, "etcd"), args...)
	e.cmd.Stdout, e.cmd.Stderr = logFile, logFile
	// The member ends with the judge in any case.
	e.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	e.cmd.Env = environment()
	if err := e.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = e.cmd.Wait()
		close(e.exited)
	}()
	return e, nil
}

// PeerURL is the advertised peer address of all single members. It is stored in the data directory, so it
// must be the same at each start. No member connects to it.
const PeerURL = "http://127.0.0.1:23809"

// environment omits variables that etcd would interpret as flags. It selects the logger here, because etcd 2.3 refuses the flag.
func environment() []string {
	var kept []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "ETCD") {
			kept = append(kept, v)
		}
	}
	return append(kept, "ETCD_LOGGER=zap")
}

// PID returns the process id of the member.
func (e *Etcd) PID() int { return e.cmd.Process.Pid }

// Address returns host and port of the client listener.
func (e *Etcd) Address() string { return strings.TrimPrefix(e.Endpoint, "http://") }

// Exited returns whether the member's process has ended.
func (e *Etcd) Exited() bool {
	select {
	case <-e.exited:
		return true
	default:
		return false
	}
}

// Client connects to the member; the caller closes it.
func (e *Etcd) Client() (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Endpoints: []string{e.Endpoint}, DialTimeout: 10 * time.Second, Logger: zap.NewNop(),
		MaxCallRecvMsgSize: 1 << 30, MaxCallSendMsgSize: 1 << 30,
	})
}

// Stop sends SIGTERM to the member and waits for its end.
func (e *Etcd) Stop() error {
	if err := e.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-e.exited:
		return nil
	case <-time.After(Patience):
		e.Kill()
		return fmt.Errorf("etcd %s did not end within %s of SIGTERM", e.Release, Patience)
	}
}

// Kill ends the member with SIGKILL.
func (e *Etcd) Kill() {
	_ = e.cmd.Process.Kill()
	<-e.exited
}

// AwaitPort waits until the member accepts connections. A client that connects earlier pauses for a second.
func (e *Etcd) AwaitPort(limit time.Duration) error {
	deadline := time.Now().Add(limit)
	for {
		conn, err := net.Dial("tcp", e.Address())
		if err == nil {
			return conn.Close()
		}
		select {
		case <-e.exited:
			return fmt.Errorf("ended at start")
		case <-time.After(time.Millisecond):
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("not open after %s: %w", limit, err)
		}
	}
}

func (e *Etcd) awaitReady(limit time.Duration) error {
	if err := e.AwaitPort(limit); err != nil {
		return err
	}
	c, err := e.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	deadline := time.Now().Add(limit)
	for {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		_, err = c.Get(ctx, "ready?")
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-e.exited:
			return fmt.Errorf("ended at start")
		case <-time.After(50 * time.Millisecond):
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("not ready after %s: %w", limit, err)
		}
	}
}

func (e *Etcd) lastLogLines(n int) string {
	text, err := os.ReadFile(e.log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	return "    " + strings.Join(lines[max(0, len(lines)-n):], "\n    ")
}

// State is the state of a member that a client can read: all pairs with revisions and leases, and the hash of
// the store.
type State struct {
	Revision int64
	Compact  int64
	Hash     uint32
	Pairs    []string
	Leases   []string
}

// StartAndRead starts a release on a directory, reads its State and stops it. This changes the directory.
func StartAndRead(release, dir string) (State, error) {
	member, err := Start(release, dir, "--snapshot-count=100000")
	if err != nil {
		return State{}, err
	}
	state, err := ReadState(member)
	if stopErr := member.Stop(); err == nil {
		err = stopErr
	}
	return state, err
}

// ReadState reads the State of a member.
func ReadState(e *Etcd) (State, error) {
	c, err := e.Client()
	if err != nil {
		return State{}, err
	}
	defer c.Close()
	var s State
	err = Again(context.Background(), func(ctx context.Context) (err error) {
		s, err = readState(ctx, c, e.Endpoint)
		return err
	})
	return s, err
}

func readState(ctx context.Context, c *clientv3.Client, endpoint string) (State, error) {
	all, err := c.Get(ctx, "\x00", clientv3.WithFromKey())
	if err != nil {
		return State{}, err
	}
	hash, err := c.HashKV(ctx, endpoint, 0)
	if err != nil {
		return State{}, err
	}
	if hash.CompactRevision > 0 {
		// A new member may still run a compaction of its log, and before 3.7 the hash depends on its progress. A
		// repeated compaction request is refused, but only after the work is done.
		_, err := c.Compact(ctx, hash.CompactRevision, clientv3.WithCompactPhysical())
		if !errors.Is(err, rpctypes.ErrCompacted) {
			return State{}, fmt.Errorf("a second compaction at %d: %w", hash.CompactRevision, err)
		}
		if hash, err = c.HashKV(ctx, endpoint, 0); err != nil {
			return State{}, err
		}
	}
	s := State{Revision: all.Header.Revision, Compact: hash.CompactRevision, Hash: hash.Hash}
	for _, kv := range all.Kvs {
		s.Pairs = append(s.Pairs, fmt.Sprintf("%q=%q create %d mod %d version %d lease %x",
			kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
	}
	leases, err := c.Leases(ctx)
	if err != nil {
		return State{}, err
	}
	for _, l := range leases.Leases {
		s.Leases = append(s.Leases, fmt.Sprintf("%x", int64(l.ID)))
	}
	sort.Strings(s.Leases)
	return s, nil
}

// Differs returns the first difference between two states.
func (s State) Differs(other State) error {
	switch {
	case s.Revision != other.Revision:
		return fmt.Errorf("revision %d, expected %d", other.Revision, s.Revision)
	case s.Compact != other.Compact:
		return fmt.Errorf("compact revision %d, expected %d", other.Compact, s.Compact)
	case len(s.Pairs) != len(other.Pairs):
		return fmt.Errorf("%d keys, expected %d", len(other.Pairs), len(s.Pairs))
	case strings.Join(s.Leases, " ") != strings.Join(other.Leases, " "):
		return fmt.Errorf("leases %v, expected %v", other.Leases, s.Leases)
	}
	for i := range s.Pairs {
		if s.Pairs[i] != other.Pairs[i] {
			return fmt.Errorf("%.200s, expected %.200s", other.Pairs[i], s.Pairs[i])
		}
	}
	if s.Hash != other.Hash {
		return fmt.Errorf("hash %d, expected %d", other.Hash, s.Hash)
	}
	return nil
}
