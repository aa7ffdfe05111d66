// Judges Stanchion's Rust client while members are killed, paused and cut off, in clusters of etcd and of Stanchion.
//
// The program `contend` (client/examples) uses locks, elections, leases, watches and writes. Workers of etcd's Go
// client compete for the same locks and elections. A referee checks that each has one holder at a time and that
// fencing tokens rise; `contend` checks watches, leases and locks.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	names    = 10
	workers  = 40   // of the Rust client
	rivals   = 10   // of the Go client
	sessions = 1000 // of the Rust client; each has a lease, a lock and a watch
	ttl      = 60   // seconds; longer than any failure here
	hold     = 5 * time.Millisecond
)

func main() {
	harness.Run("client", func(j *harness.Judge) error {
		seconds, err := strconv.Atoi(os.Getenv("CLIENT_SECONDS"))
		if err != nil {
			seconds = harness.Share(60)
		}
		for _, release := range []string{harness.Ours, "3.7"} {
			said, err := round(j.Temp(release), release, time.Duration(seconds)*time.Second)
			j.Check(err, "%s: %s", release, said)
		}
		return nil
	})
}

func round(dir, release string, trouble time.Duration) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	relays := newRelays()
	defer relays.end()
	c, endpoints, err := newCluster(dir, release, relays)
	defer c.End()
	if err != nil {
		return "", err
	}
	referee, err := newReferee()
	if err != nil {
		return "", err
	}
	defer referee.listener.Close()

	args := []string{referee.listener.Addr().String(), strconv.Itoa(names), strconv.Itoa(workers), strconv.Itoa(harness.Share(sessions))}
	contend := exec.Command(harness.Example("contend"), append(args, endpoints...)...)
	stop, err := contend.StdinPipe()
	if err != nil {
		return "", err
	}
	pipe, err := contend.StdoutPipe()
	if err != nil {
		return "", err
	}
	var log strings.Builder
	contend.Stderr = &log
	if err := contend.Start(); err != nil {
		return "", err
	}
	said := bufio.NewReader(pipe)
	// `contend` says so when all sessions exist.
	if _, err := said.ReadString('\n'); err != nil {
		return "", fmt.Errorf("contend: %w: %s", errors.Join(err, contend.Wait()), log.String())
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan error, rivals)
	for i := range rivals {
		go func() { ended <- rival(ctx, referee, endpoints, i%names, i%2 == 0) }()
	}

	f := &failures{cluster: c, relays: relays, rng: rand.New(rand.NewPCG(harness.Seed(), 0))}
	summary, failure := f.run(trouble)
	cancel()
	for range rivals {
		failure = errors.Join(failure, <-ended)
	}
	stop.Close()
	result, err := io.ReadAll(said)
	if err := errors.Join(err, contend.Wait()); err != nil {
		failure = errors.Join(failure, fmt.Errorf("contend: %w: %s", err, log.String()))
	}
	referee.lock.Lock()
	defer referee.lock.Unlock()
	what := fmt.Sprintf("%s; %s", strings.TrimSpace(string(result)), summary)
	return what, errors.Join(append(referee.faults, failure)...)
}

// rival takes a lock or a leadership again and again with etcd's Go client.
func rival(ctx context.Context, referee *referee, endpoints []string, name int, elects bool) error {
	client, err := members.Connect(endpoints...)
	if err != nil {
		return err
	}
	defer client.Close()
	for ctx.Err() == nil {
		// A session for each turn: after a lost answer, the Go client cannot tell whether its old key still exists.
		if err := turn(ctx, client, referee, name, elects); err != nil {
			return err
		}
	}
	return nil
}

func turn(ctx context.Context, client *clientv3.Client, referee *referee, name int, elects bool) error {
	// Not with ctx: the end of the session must still revoke its lease when the time is over.
	session, err := concurrency.NewSession(client, concurrency.WithTTL(ttl))
	if err != nil {
		return nil // no server answered
	}
	defer session.Close()
	if elects {
		election := fmt.Sprintf("election/%d", name)
		e := concurrency.NewElection(session, election)
		if e.Campaign(ctx, "go") != nil {
			return nil
		}
		return referee.held(election, e.Rev())
	}
	lock := fmt.Sprintf("lock/%d", name)
	m := concurrency.NewMutex(session, lock)
	if m.Lock(ctx) != nil {
		return nil
	}
	return referee.held(lock, 0)
}

// referee knows who holds what.
type referee struct {
	listener net.Listener
	lock     sync.Mutex
	holders  map[string]bool
	tokens   map[string]int64
	faults   []error
}

func newReferee() (*referee, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	r := &referee{listener: listener, holders: map[string]bool{}, tokens: map[string]int64{}}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go r.serve(conn)
		}
	}()
	return r, nil
}

// serve handles the reports of one worker of `contend`.
func (r *referee) serve(conn io.ReadWriteCloser) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		words := strings.Fields(lines.Text())
		answer := "ok"
		switch {
		case len(words) == 3 && words[0] == "hold":
			token, _ := strconv.ParseInt(words[2], 10, 64)
			if err := r.hold(words[1], token); err != nil {
				answer = err.Error()
			}
		case len(words) == 2 && words[0] == "free":
			r.free(words[1])
		default:
			answer = "unknown report"
		}
		if _, err := fmt.Fprintln(conn, answer); err != nil {
			return
		}
	}
}

// hold registers a holder. Token 0 means that the holder has none.
func (r *referee) hold(name string, token int64) error {
	r.lock.Lock()
	defer r.lock.Unlock()
	var err error
	if r.holders[name] {
		err = fmt.Errorf("%s has two holders", name)
	} else if token > 0 && token <= r.tokens[name] {
		err = fmt.Errorf("%s: fencing token %d after %d", name, token, r.tokens[name])
	}
	if err != nil {
		r.faults = append(r.faults, err)
		return err
	}
	r.holders[name] = true
	r.tokens[name] = max(token, r.tokens[name])
	return nil
}

func (r *referee) free(name string) {
	r.lock.Lock()
	defer r.lock.Unlock()
	delete(r.holders, name)
}

// held holds something for a moment.
func (r *referee) held(name string, token int64) error {
	if err := r.hold(name, token); err != nil {
		return err
	}
	time.Sleep(hold)
	r.free(name)
	return nil
}
