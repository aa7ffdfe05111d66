package scenario

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// firstProxyPort is free, because each scenario has a network of its own.
const firstProxyPort = 23790

// entrance returns a cluster as its clients see it.
type entrance func(*testing.T, *e2e.EtcdProcessCluster) *e2e.EtcdProcessCluster

func directly(_ *testing.T, cluster *e2e.EtcdProcessCluster) *e2e.EtcdProcessCluster { return cluster }

// runThroughProxies is `run` with clients that use gRPC proxies.
func runThroughProxies(t *testing.T, size int, fault failpoint.Failpoint, changes ...func(*scenarios.TestScenario)) {
	compaction := func(s *scenarios.TestScenario) { s.Traffic = kubernetesCompaction{s.Traffic} }
	runThrough(t, proxies, size, fault, append(changes, compaction)...)
}

// kubernetesCompaction is traffic that compacts as Kubernetes does, at a revision from a transaction. The suite's other compaction
// loop panics if the revision of `Status` decreases. Behind a proxy it can, because members that lag answer too.
type kubernetesCompaction struct{ traffic.Traffic }

func (kubernetesCompaction) RunCompactLoop(ctx context.Context, c *client.RecordingClient, param traffic.RunCompactLoopParam) {
	traffic.Kubernetes.RunCompactLoop(ctx, c, param)
}

// proxied is a member whose clients use a proxy.
type proxied struct {
	e2e.EtcdProcess
	url string
}

func (p proxied) EndpointsGRPC() []string { return []string{p.url} }

// proxies starts as many gRPC proxies as there are members. Each of them knows all members, and outlives their faults.
func proxies(t *testing.T, cluster *e2e.EtcdProcessCluster) *e2e.EtcdProcessCluster {
	entered := &e2e.EtcdProcessCluster{Cfg: cluster.Cfg}
	for i, member := range cluster.Procs {
		address := fmt.Sprintf("127.0.0.1:%d", firstProxyPort+i)
		proxy := exec.CommandContext(t.Context(), e2e.BinPath.Etcd, "grpc-proxy", "start", "--listen-addr="+address,
			"--advertise-client-url=", "--endpoints="+strings.Join(cluster.EndpointsGRPC(), ","))
		proxy.Stderr = os.Stderr
		require.NoError(t, proxy.Start())
		t.Cleanup(func() { _ = proxy.Wait() })
		require.Eventually(t, func() bool {
			connection, err := net.Dial("tcp", address)
			return err == nil && connection.Close() == nil
		}, time.Minute, 20*time.Millisecond)
		entered.Procs = append(entered.Procs, proxied{member, "http://" + address})
	}
	return entered
}
