package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// autoJoin lets members with --auto-join take over two directories of a cluster of etcd. One of them then
// loses its directory while etcd leads, and returns with a higher priority.
func autoJoin(j *harness.Judge, release string) error {
	c, err := members.NewCluster(j.Temp("auto-join-"+release), release, release, release)
	if c != nil {
		defer c.End()
	}
	if err != nil {
		return err
	}
	l, err := startLoad(c)
	if err != nil {
		return err
	}
	for place := 1; place <= 2; place++ {
		old := c.Members()[place]
		if err := old.Stop(); err != nil {
			return err
		}
		heir := old.Heir(harness.Ours)
		heir.Flags = append(heir.Flags, "--auto-join")
		c.Put(place, heir)
		if err := heir.Start(c.Initial(), "new"); err != nil {
			return err
		}
		j.Check(heir.AwaitReady(), "%s: %s continues on the directory of etcd with --auto-join", release, heir)
	}
	etcd, lost := c.Members()[0], c.Members()[2]
	status, err := lost.Status()
	if err = errors.Join(err, c.Lead(etcd)); err != nil {
		return err
	}
	lost.Kill()
	lost.Flags = append(lost.Flags, "--leader-priority=1")
	if err := errors.Join(os.RemoveAll(lost.Dir), lost.Start(c.Initial(), "new")); err != nil {
		return err
	}
	j.Check(votesWithout(etcd, status.Header.MemberId), "%s: an empty member replaces its id while etcd leads", release)
	j.Check(members.Retry(harness.Patience, func() error {
		leader, err := c.Leader()
		if err == nil && leader != lost {
			err = fmt.Errorf("%s leads", leader)
		}
		return err
	}), "%s: the member with a priority takes the leadership from etcd", release)
	j.Check(l.end(), "%s: the watch has seen %d acknowledged writes without a gap", release, len(l.acked))
	j.Check(l.everywhere(c), "%s: nothing acknowledged is lost with --auto-join", release)
	j.Check(c.SameHistory(), "%s: HashKV is the same on all with --auto-join", release)
	return nil
}

// votesWithout waits until a member knows three voters, none of which has the former id.
func votesWithout(asked *members.Member, former uint64) error {
	return members.Retry(harness.Patience, func() error {
		return asked.With(10*time.Second, func(ctx context.Context, cl *clientv3.Client) error {
			list, err := cl.MemberList(ctx)
			if err != nil {
				return err
			}
			voters := 0
			for _, m := range list.Members {
				if !m.IsLearner && m.ID != former {
					voters++
				}
			}
			if voters != 3 || len(list.Members) != 3 {
				return fmt.Errorf("the members are %v", list.Members)
			}
			return nil
		})
	})
}
