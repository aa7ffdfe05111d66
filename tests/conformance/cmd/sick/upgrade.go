package main

// The rolling upgrade from an earlier build.

import (
	"context"
	"errors"
	"fmt"
)

// judgeUpgrade lets each build forward to the other one. The leader is the preferred substitute.
func (t *trial) judgeUpgrade() error {
	t.await("a follower has the new build", t.upgrades(follower))
	errNew := t.survivesHang(follower)
	t.await("the leader has the new build", t.upgrades(leader))
	errEarlier := t.survivesHang(bystander)
	t.await("all members have the new build", t.upgrades(bystander), t.opensPlainWatch)
	return errors.Join(errNew, errEarlier)
}

// upgrades returns a step that restarts a member with the present build.
func (t *trial) upgrades(place int) func(context.Context) error {
	return func(context.Context) error {
		m := t.Members()[place]
		t.runsEarlier[place] = false
		if err := errors.Join(m.Stop(), m.Restart(t.Initial()), m.AwaitReady(), t.Lead(t.Members()[leader])); err != nil {
			t.fail(fmt.Errorf("the upgrade of %s: %w", m, err))
		}
		return nil
	}
}

// survivesHang makes a member the sick one, with a client of its own.
func (t *trial) survivesHang(place int) error {
	m := t.Members()[place]
	lone, err := t.open("the client of "+m.Name, t.fail, m.Client)
	if err != nil {
		return err
	}
	t.member, t.lone = m, lone
	t.await("the clients begin at "+m.Name, t.load.succeeds(), lone.watches())
	repair := t.hang(place)
	t.await(m.Name+" forwards", t.shows("hung-log"), t.probes(false), t.puts(app, prefix, ""), t.hasForwarded)
	t.await("the clients continue at "+m.Name, t.load.succeeds(), t.all.watches(), lone.watches(), lone.renews())
	repair()
	t.await(m.Name+" returns", t.shows(""), t.probes(true))
	return nil
}
