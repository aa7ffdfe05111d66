package play

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/registers"
)

const (
	registerPrefix = "/witness/registers/"
	leasePrefix    = "/witness/lease"
	// The canary is a key whose two values the judge can find in a database, to damage them.
	canaryKey              = record.CanaryKey
	oldCanary, canaryValue = "the former value of the canary", "the present value of the canary"
)

// startWitness starts the light client that every day has. It uses each member, and its answers are checked.
func (p *play) startWitness() {
	anywhere := p.newClient(record.Witness, "", day.Fast)
	prepare("the witness", func(ctx context.Context) error {
		for _, value := range []string{oldCanary, canaryValue} {
			if _, err := anywhere.Put(ctx, canaryKey, value); err != nil {
				return err
			}
		}
		granted, err := anywhere.Grant(ctx, int64(forever.Seconds()))
		if err == nil {
			p.longLease = granted.ID
		}
		return err
	})
	p.every(time.Second, anywhere.followLease)

	if p.standby != nil {
		p.every(time.Second, func() {
			ctx, cancel := context.WithTimeout(p.working, timeout)
			defer cancel()
			// etcd has no standby, so only a wrong answer counts.
			_ = p.readCanary(ctx, p.standby, p.standby.admin, clientv3.WithSerializable())
		})
	}

	var values, failures atomic.Int64
	// Registers change with time and with unanswered writes, which keeps the search for an order short.
	register := func(c *client, in registers.Input) func(context.Context) error {
		return func(ctx context.Context) error {
			in.Key = fmt.Sprintf("%s%d-%d-%d", registerPrefix, p.now()/(6*time.Second), failures.Load()/8, rand.IntN(2))
			if in.Kind == registers.Write {
				in.Value = fmt.Sprint(values.Add(1))
			}
			err := p.registers.Do(ctx, c.Client, p.registers.Client(), in)
			if err != nil && in.Kind == registers.Write {
				failures.Add(1)
			}
			return err
		}
	}
	for _, m := range p.machines {
		anywhere := *anywhere
		anywhere.at = m.Name
		c := anywhere.another()
		c.watch(registerPrefix)
		for _, e := range p.day.Events {
			if e.Kind == day.Isolate && e.At == m.Name {
				p.at(e.From, func() { c.doWithin(day.Length, record.LearnLoss, c.awaitEndOfWatch) })
			}
		}
		p.every(300*time.Millisecond, func() { c.do(record.Write, register(c, registers.Input{Kind: registers.Write})) })
		p.every(300*time.Millisecond, func() { c.do(record.Read, register(c, registers.Input{Kind: registers.Read})) })
		p.every(time.Second, func() {
			c.do(record.Renew, func(ctx context.Context) error {
				_, err := c.KeepAliveOnce(ctx, p.longLease)
				return err
			})
		})
		p.every(time.Second, func() {
			c.do(record.ReadCanary, func(ctx context.Context) error { return p.readCanary(ctx, m, c.Client) })
		})
		p.every(time.Second, func() {
			c.do(record.ReadLocally, func(ctx context.Context) error {
				_, err := c.Get(ctx, "/mark", clientv3.WithSerializable())
				return err
			})
		})
	}
}

// readCanary records a breach if Stanchion returns a wrong value. etcd has no checksums, and makes no such promise.
func (p *play) readCanary(ctx context.Context, m *machine, c *clientv3.Client, options ...clientv3.OpOption) error {
	got, err := c.Get(ctx, canaryKey, options...)
	if err == nil && m.isOurs() && (len(got.Kvs) != 1 || string(got.Kvs[0].Value) != canaryValue) {
		detail := fmt.Sprintf("%s returns %v instead of %q", m.Name, got.Kvs, canaryValue)
		p.blame(m.Name, []record.Breach{{Promise: record.RightValues, Key: canaryKey, Detail: detail}})
	}
	return err
}

// followLease renews a short lease a few times, and looks at its key until that is gone. The key must exist until the TTL has
// passed since the last confirmed request was sent.
func (c *client) followLease() {
	const ttl, renewals = 3 * time.Second, 2
	attempt := func(request func(context.Context) error) bool {
		ctx, cancel := context.WithTimeout(c.play.working, ttl/2)
		defer cancel()
		return request(ctx) == nil
	}
	var lease clientv3.LeaseID
	confirmed := time.Now()
	if !attempt(func(ctx context.Context) error {
		granted, err := c.Grant(ctx, int64(ttl.Seconds()))
		if err == nil {
			lease = granted.ID
		}
		return err
	}) || !attempt(func(ctx context.Context) error {
		_, err := c.Put(ctx, fmt.Sprint(leasePrefix, lease), "", clientv3.WithLease(lease))
		return err
	}) {
		return
	}
	for step, exists := 1, true; exists && pause(c.play.working, 250*time.Millisecond); step++ {
		if sent := time.Now(); step%4 == 0 && step/4 <= renewals && attempt(func(ctx context.Context) error {
			_, err := c.KeepAliveOnce(ctx, lease)
			return err
		}) {
			confirmed = sent
		}
		attempt(func(ctx context.Context) error {
			got, err := c.Get(ctx, fmt.Sprint(leasePrefix, lease))
			exists = err != nil || len(got.Kvs) > 0
			return err
		})
		if age := time.Since(confirmed); !exists && age < ttl {
			c.play.breach(record.LeasesLast, "", fmt.Errorf("a lease of %s has ended %s after a confirmed renewal", ttl, age))
		}
	}
}

// awaitEndOfWatch waits until the member ends a watch that needs a leader. Only then does kube-apiserver try another member.
func (c *client) awaitEndOfWatch(ctx context.Context) error {
	for range c.Watch(clientv3.WithRequireLeader(ctx), canaryKey) {
	}
	return ctx.Err()
}
