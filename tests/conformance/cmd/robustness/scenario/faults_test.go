package scenario

import (
	"context"
	"fmt"
	"math/rand"
	"testing"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// target is a cluster under load, with what a recording client needs.
type target struct {
	*e2e.EtcdProcessCluster
	t      *testing.T
	logger *zap.Logger
	began  time.Time
	ids    identity.Provider
}

// fault implements the suite's interface for faults.
type fault struct {
	name   string
	inject func(context.Context, target) ([]report.ClientReport, error)
}

func (f fault) Name() string { return f.name }

func (f fault) Available(e2e.EtcdProcessClusterConfig, e2e.EtcdProcess, traffic.Profile) bool {
	return true
}

func (f fault) Timeout() time.Duration { return 3 * time.Minute }

func (f fault) Inject(ctx context.Context, t *testing.T, logger *zap.Logger, cluster *e2e.EtcdProcessCluster, began time.Time, ids identity.Provider) ([]report.ClientReport, error) {
	return f.inject(ctx, target{cluster, t, logger, began, ids})
}

var (
	killAll       = fault{"KillAll", withoutHistory(killAllTwice)}
	killLeader    = fault{"KillLeader", withoutHistory(killTheLeader)}
	pauseLeader   = fault{"PauseLeader", withoutHistory(pauseTheLeader)}
	defragment    = fault{"Defragment", defragmentAll}
	untilSnapshot = fault{"UntilSnapshot", withoutHistory(cutOffUntilSnapshot)}
	killInDefrag  = fault{"KillInDefrag", killDuring(defragmentOne)}
	killInCompact = fault{"KillInCompact", killDuring(compact)}
	storm         = fault{"Storm", sixFaults}
)

func withoutHistory(inject func(context.Context, target) error) func(context.Context, target) ([]report.ClientReport, error) {
	return func(ctx context.Context, c target) ([]report.ClientReport, error) { return nil, inject(ctx, c) }
}

// sleep waits for a random time below the limit.
func sleep(limit time.Duration) { time.Sleep(time.Duration(rand.Int63n(int64(limit)))) }

func (c target) member() e2e.EtcdProcess { return c.Procs[rand.Intn(len(c.Procs))] }

func (c target) leader() e2e.EtcdProcess { return c.Procs[c.WaitLeader(c.t)] }

func restartAfterKill(ctx context.Context, member e2e.EtcdProcess) error {
	if err := member.Kill(); err != nil {
		return err
	}
	if err := member.Wait(ctx); err != nil {
		return err
	}
	return member.Start(ctx)
}

func killAllTwice(ctx context.Context, c target) error {
	for range 2 {
		if err := c.Kill(); err != nil {
			return err
		}
		if err := c.Wait(ctx); err != nil {
			return err
		}
		if err := c.Start(ctx); err != nil {
			return err
		}
		sleep(time.Second)
	}
	return nil
}

func killTheLeader(ctx context.Context, c target) error { return restartAfterKill(ctx, c.leader()) }

// pauseTheLeader stops the leader for three election timeouts. Afterwards it still considers itself the leader.
func pauseTheLeader(_ context.Context, c target) error {
	leader := c.leader()
	if err := leader.Pause(); err != nil {
		return err
	}
	time.Sleep(3 * time.Duration(c.Cfg.ServerConfig.ElectionMs) * time.Millisecond)
	return leader.Resume()
}

// cutOffUntilSnapshot cuts a member off until it needs a snapshot, but not longer than 15 seconds. With little load, the member may
// not fall behind far enough.
func cutOffUntilSnapshot(ctx context.Context, c target) error {
	short, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	err := failpoint.Blackhole(short, c.t, c.member(), c.EtcdProcessCluster, true)
	if short.Err() != nil && ctx.Err() == nil {
		return nil
	}
	return err
}

func defragmentAll(ctx context.Context, c target) (history []report.ClientReport, err error) {
	for _, member := range c.Procs {
		seen, err := request(ctx, c, member, defragmentOne)
		history = append(history, seen)
		if err != nil {
			return history, fmt.Errorf("defragment %s: %w", member.Config().Name, err)
		}
	}
	return history, nil
}

// call sends requests with a recording client.
type call func(context.Context, *client.RecordingClient) error

// request sends requests to one member, and returns their history for the validation.
func request(ctx context.Context, c target, member e2e.EtcdProcess, send call) (report.ClientReport, error) {
	recording, err := client.NewRecordingClient(member.EndpointsGRPC(), c.ids, c.began)
	if err != nil {
		return report.ClientReport{}, err
	}
	defer recording.Close()
	err = send(ctx, recording)
	return recording.Report(), err
}

func defragmentOne(ctx context.Context, client *client.RecordingClient) error {
	_, err := client.Defragment(ctx)
	return err
}

// compact removes all revisions before the current one.
func compact(ctx context.Context, client *client.RecordingClient) error {
	now, err := client.Get(ctx, "/")
	if err == nil {
		_, err = client.Compact(ctx, now.Header.Revision)
	}
	return err
}

// killDuring kills a member up to 20 ms after it has received a request, three times.
func killDuring(send call) func(context.Context, target) ([]report.ClientReport, error) {
	return func(ctx context.Context, c target) ([]report.ClientReport, error) {
		var history []report.ClientReport
		for range 3 {
			member := c.member()
			done := make(chan report.ClientReport)
			go func() {
				short, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				seen, err := request(short, c, member, send)
				c.logger.Info("the request before the kill has ended", zap.Error(err))
				done <- seen
			}()
			sleep(20 * time.Millisecond)
			err := restartAfterKill(ctx, member)
			history = append(history, <-done)
			if err != nil {
				return history, err
			}
			sleep(500 * time.Millisecond)
		}
		return history, nil
	}
}

// sixFaults injects random faults one after the other.
func sixFaults(ctx context.Context, c target) (history []report.ClientReport, err error) {
	choice := []failpoint.Failpoint{failpoint.KillFailpoint, killAll, defragment, killInDefrag}
	if len(c.Procs) > 1 {
		choice = append(choice, killLeader, pauseLeader,
			failpoint.BlackholePeerNetwork, failpoint.DelayPeerNetwork, failpoint.DropPeerNetwork)
	}
	for range 6 {
		next := choice[rand.Intn(len(choice))]
		c.t.Logf("fault: %s", next.Name())
		seen, err := next.Inject(ctx, c.t, c.logger, c.EtcdProcessCluster, c.began, c.ids)
		history = append(history, seen...)
		if err != nil {
			return history, fmt.Errorf("%s: %w", next.Name(), err)
		}
		sleep(300 * time.Millisecond)
	}
	return history, nil
}
