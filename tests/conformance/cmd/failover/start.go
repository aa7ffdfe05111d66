package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

// started measures the time until a new cluster of three acknowledges its first write. All members start at the same
// moment.
func started(secure bool) func(*harness.Judge, string, int) (times, error) {
	return func(j *harness.Judge, release string, rounds int) (times, error) {
		var flags []string
		var client *tls.Config
		if secure {
			a, err := pki.New(j.Temp("ca"))
			if err != nil {
				return times{}, err
			}
			own, err := a.Issue("member", nil)
			if err != nil {
				return times{}, err
			}
			if client, err = a.Client(&own); err != nil {
				return times{}, err
			}
			flags = secured(a, own)
		}
		var all times
		for range rounds {
			took, err := start(j, release, client, flags)
			if err != nil {
				return all, err
			}
			all.rounds = append(all.rounds, took)
		}
		return all, nil
	}
}

func start(j *harness.Judge, release string, client *tls.Config, flags []string) (time.Duration, error) {
	dir, err := os.MkdirTemp(j.Temp(), release+"-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	c := &members.Cluster{Dir: dir}
	defer c.End()
	for i := range 3 {
		m, err := members.New(dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return 0, err
		}
		if client != nil {
			m.Secure(client, flags...)
		}
		c.Append(m)
	}
	began := time.Now()
	for _, m := range c.Members() {
		if err := m.Start(c.Initial(), "new"); err != nil {
			return 0, err
		}
	}
	answers := make(chan error, 3)
	for _, m := range c.Members() {
		go func() { answers <- firstWrite(m) }()
	}
	if err := <-answers; err != nil {
		return 0, err
	}
	took := time.Since(began)
	// The other members must be complete before they are killed, because their clients would report an error.
	for range 2 {
		if err := <-answers; err != nil {
			return 0, err
		}
	}
	return took, nil
}

// firstWrite connects as soon as the member listens. A client that connects too early makes long pauses.
func firstWrite(m *members.Member) error {
	_, address, _ := strings.Cut(m.Client, "://")
	for {
		if !m.Runs() {
			return fmt.Errorf("%s: %w\n%s", m, members.ErrEnded, m.LastLines())
		}
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			break
		}
		time.Sleep(2 * time.Millisecond)
	}
	return m.With(harness.Patience, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(ctx, "started", m.Name)
		return err
	})
}
