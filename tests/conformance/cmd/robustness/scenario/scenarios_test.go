// Package scenario runs etcd's robustness suite with faults that need no special build of the server.
//
// etcd's module contains the clients, the cluster and the validation. Its own faults are mostly panics in Go code, which other
// programs do not have. The faults here are signals, requests and network failures. Each test is one scenario.
package scenario

import (
	"testing"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
)

func TestClusterOfSize1KillInCompact(t *testing.T) {
	run(t, 1, killInCompact, func(s *scenarios.TestScenario) { s.Profile.Compaction = nil })
}

func TestClusterOfSize1Storm(t *testing.T) { run(t, 1, storm) }

func TestClusterOfSize3PauseLeader(t *testing.T) { run(t, 3, pauseLeader, shortElections) }

func TestClusterOfSize3KillAll(t *testing.T) { run(t, 3, killAll) }

func TestClusterOfSize3BlackholeUntilSnapshot(t *testing.T) {
	run(t, 3, untilSnapshot, shortLog)
}

func TestClusterOfSize3MemberReplace(t *testing.T) { run(t, 3, failpoint.MemberReplace) }

func TestClusterOfSize3MemberDowngrade(t *testing.T) {
	run(t, 3, failpoint.MemberDowngrade, longLog)
}

// Two members are etcd 3.6, and one of them leads at first.
func TestClusterOfSize3QuorumLastVersionSnapshot(t *testing.T) {
	run(t, 3, untilSnapshot, shortLog, version(e2e.QuorumLastVersion))
}

func TestClusterOfSize3Storm(t *testing.T) { run(t, 3, storm, shortElections) }

// One member is etcd 3.6.
func TestClusterOfSize3MinorityLastVersionStorm(t *testing.T) {
	run(t, 3, storm, shortElections, version(e2e.MinorityLastVersion))
}

func TestProxyOfSize1KillInCompact(t *testing.T) {
	runThroughProxies(t, 1, killInCompact, func(s *scenarios.TestScenario) { s.Profile.Compaction = nil })
}

func TestProxyOfSize3KillAll(t *testing.T) { runThroughProxies(t, 3, killAll) }

func TestProxyOfSize3Storm(t *testing.T) { runThroughProxies(t, 3, storm, shortElections) }

// Two members are etcd 3.6.
func TestProxyOfSize3QuorumLastVersionStorm(t *testing.T) {
	runThroughProxies(t, 3, storm, shortElections, version(e2e.QuorumLastVersion))
}

// shortElections limits the number of requests without a response. Each of them can double the work of the linearizability
// checker, because it may or may not have taken effect.
func shortElections(s *scenarios.TestScenario) {
	s.Cluster.ServerConfig.TickMs, s.Cluster.ServerConfig.ElectionMs = 50, 500
}

// shortLog lets the members delete log entries early, so that a member that was cut off needs a snapshot.
func shortLog(s *scenarios.TestScenario) {
	s.Cluster.ServerConfig.SnapshotCount, s.Cluster.ServerConfig.SnapshotCatchUpEntries = 100, 100
}

// longLog avoids snapshots between members, which older releases cannot read during a downgrade.
func longLog(s *scenarios.TestScenario) {
	s.Cluster.ServerConfig.SnapshotCatchUpEntries = etcdserver.DefaultSnapshotCatchUpEntries
}

func version(v e2e.ClusterVersion) func(*scenarios.TestScenario) {
	return func(s *scenarios.TestScenario) { s.Cluster.Version, s.Cluster.InitialLeaderIndex = v, 0 }
}
