package main

// The clients: etcd's Go client with its defaults, and plain HTTP.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	// requestTimeout is that of the members. The clients' timeout is longer, so that the members decide.
	requestTimeout, timeout = 7 * time.Second, 10 * time.Second
	// leaseSeconds outlasts a pause of the machine of 20 s. The client renews after a third of it.
	leaseSeconds = 30
)

// session is a Go client with a watch of all written keys, and a lease.
type session struct {
	*clientv3.Client
	leasedKey string
	// watched is the revision of the last event.
	watched, renewals atomic.Int64
}

// open starts a session. It calls `fail` if the watch has a gap, or if the watch or the lease ends.
func (c *cluster) open(name string, fail func(error), endpoints ...string) (*session, error) {
	client, err := members.ConnectWith(c.tls[app], endpoints...)
	if err != nil {
		return nil, err
	}
	c.cleanups = append(c.cleanups, func() { client.Close() })
	s := &session{Client: client, leasedKey: prefix + name}
	var lease *clientv3.LeaseGrantResponse
	var first *clientv3.PutResponse
	if err := harness.Again(s.Ctx(), func(ctx context.Context) (err error) {
		if lease, err = s.Grant(ctx, leaseSeconds); err == nil {
			first, err = s.Put(ctx, s.leasedKey, "", clientv3.WithLease(lease.ID))
		}
		return err
	}); err != nil {
		return nil, err
	}
	renewals, err := s.KeepAlive(s.Ctx(), lease.ID)
	if err != nil {
		return nil, err
	}
	go func() {
		for range renewals {
			s.renewals.Add(1)
		}
		fail(fmt.Errorf("the lease of %s has ended", name))
	}()
	s.watched.Store(first.Header.Revision)
	go func() { fail(fmt.Errorf("the watch of %s: %w", name, s.watch())) }()
	return s, nil
}

// watch returns at the first fault. Each revision has one event, and only an expired lease deletes a key.
func (s *session) watch() error {
	for response := range s.Watch(s.Ctx(), prefix, clientv3.WithPrefix(), clientv3.WithRev(s.watched.Load()+1)) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if due := s.watched.Load() + 1; event.Kv.ModRevision != due || event.Type != clientv3.EventTypePut {
				return fmt.Errorf("%s of %s at revision %d, instead of a put at %d", event.Type, event.Kv.Key, event.Kv.ModRevision, due)
			}
			s.watched.Add(1)
		}
	}
	return errors.New("it has ended")
}

// watches returns a check that the watch gets a write from after this call.
func (s *session) watches() func(context.Context) error {
	var written *clientv3.PutResponse
	return func(ctx context.Context) (err error) {
		if written == nil {
			if written, err = s.Put(ctx, prefix+"mark", ""); err != nil {
				return err
			}
		}
		watched := s.watched.Load()
		return expect(watched >= written.Header.Revision, "the watch is at revision %d of %d", watched, written.Header.Revision)
	}
}

// watchesQuietKey returns a step that watches a key without events. It calls `fail` if that watch gets any response.
func (s *session) watchesQuietKey(fail func(error)) func(context.Context) error {
	return func(context.Context) error {
		responses := s.Watch(s.Ctx(), prefix+"quiet", clientv3.WithCreatedNotify())
		created := <-responses
		go func() {
			for response := range responses {
				if err := response.Err(); err != nil {
					fail(fmt.Errorf("the watch of a quiet key: %w", err))
				} else {
					fail(errors.New("the watch of a quiet key has got a progress notification"))
				}
			}
		}()
		return created.Err()
	}
}

// renews returns a check that the lease is renewed after this call.
func (s *session) renews() func(context.Context) error {
	before := s.renewals.Load()
	return func(context.Context) error {
		return expect(s.renewals.Load() > before, "%s has no renewal", s.leasedKey)
	}
}

// load counts the puts of 16 workers.
type load struct {
	succeeded, failed atomic.Int64
	// streaks has the successes of each worker since its last failure.
	streaks [16]atomic.Int64
}

// start writes until the session is closed.
func (l *load) start(s *session, pause time.Duration) {
	for i := range l.streaks {
		go func() {
			for ; s.Ctx().Err() == nil; time.Sleep(pause) {
				ctx, cancel := context.WithTimeout(s.Ctx(), timeout)
				if _, err := s.Put(ctx, fmt.Sprint(prefix, i), "value"); err == nil {
					l.succeeded.Add(1)
					l.streaks[i].Add(1)
				} else {
					l.failed.Add(1)
					l.streaks[i].Store(0)
				}
				cancel()
			}
		}()
	}
}

// succeeds returns a check that each worker has several successes in a row after this call. The client uses its endpoints in turn.
func (l *load) succeeds() func(context.Context) error {
	for i := range l.streaks {
		l.streaks[i].Store(0)
	}
	return func(context.Context) error {
		for i := range l.streaks {
			if streak := l.streaks[i].Load(); streak < 5 {
				return fmt.Errorf("worker %d has %d successes in a row; %d puts have failed", i, streak, l.failed.Load())
			}
		}
		return nil
	}
}

// rate waits for a period, and returns its puts per second.
func (l *load) rate(period time.Duration) float64 {
	began, before := time.Now(), l.succeeded.Load()
	time.Sleep(period)
	return float64(l.succeeded.Load()-before) / time.Since(began).Seconds()
}

// send requests a page of the sick member, or posts a message.
func (t *trial) send(ctx context.Context, path, token string, message map[string]any) (*http.Response, error) {
	method, body := http.MethodGet, &bytes.Buffer{}
	if message != nil {
		method = http.MethodPost
		if err := json.NewEncoder(body).Encode(message); err != nil {
			return nil, err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, t.member.Client+path, body)
	if err != nil {
		return nil, err
	}
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	// The gateway refuses certificates with a name.
	return (&http.Transport{TLSClientConfig: t.tls[nameless], DisableKeepAlives: true}).RoundTrip(request)
}

// fetch returns the body of the response to `send`. Any status but 200 is an error.
func (t *trial) fetch(ctx context.Context, path, token string, message map[string]any) ([]byte, error) {
	response, err := t.send(ctx, path, token, message)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	return page, errors.Join(err, expect(response.StatusCode == http.StatusOK, "%s: %s: %s", path, response.Status, page))
}

// token logs in at the sick member's gateway, if the user needs that.
func (t *trial) token(ctx context.Context, user string) (string, error) {
	if !t.hasUsers || user == nameless {
		return "", nil
	}
	var login struct{ Token string }
	page, err := t.fetch(ctx, "/v3/auth/authenticate", "", map[string]any{"name": user, "password": password})
	err = errors.Join(err, json.Unmarshal(page, &login))
	return login.Token, err
}

// putJSON writes a key through the sick member's gateway.
func (t *trial) putJSON(ctx context.Context, user, key string) error {
	token, err := t.token(ctx, user)
	if err == nil {
		_, err = t.fetch(ctx, "/v3/kv/put", token, map[string]any{"key": []byte(key)})
	}
	return err
}

// opensPlainWatch starts the watch of the session `plain`. The trial fails if it has a gap, or ends.
func (t *trial) opensPlainWatch(ctx context.Context) error {
	token, err := t.token(ctx, app)
	if err != nil {
		return err
	}
	t.plain.watched.Store(t.lone.watched.Load())
	response, err := t.send(t.all.Ctx(), "/v3/watch", token, map[string]any{"create_request": map[string]any{
		"key": []byte(prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(prefix)), "start_revision": t.plain.watched.Load() + 1,
	}})
	if err == nil {
		go func() { t.fail(fmt.Errorf("the JSON watch: %w", t.plain.watchJSON(response.Body))) }()
	}
	return err
}

// watchJSON is `watch` for a response of the gateway.
func (s *session) watchJSON(body io.ReadCloser) error {
	defer body.Close()
	type pair struct {
		Revision int64 `json:"mod_revision,string"`
	}
	for lines := json.NewDecoder(body); ; {
		var line struct {
			Result struct{ Events []struct{ Kv pair } }
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		for _, event := range line.Result.Events {
			if due := s.watched.Add(1); event.Kv.Revision != due {
				return fmt.Errorf("revision %d instead of %d", event.Kv.Revision, due)
			}
		}
	}
}

// putGRPC writes a key on a new connection to the sick member.
func (t *trial) putGRPC(ctx context.Context, user, key string) error {
	client, err := members.ConnectWith(t.tls[user], t.member.Client)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Put(ctx, key, "")
	return err
}
