package scenario

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

// firstProxyPort is free, because each scenario has a network of its own.
const firstProxyPort = 23790

// entrance returns a cluster as its clients see it.
type entrance func(*testing.T, *e2e.EtcdProcessCluster) *e2e.EtcdProcessCluster

func directly(_ *testing.T, cluster *e2e.EtcdProcessCluster) *e2e.EtcdProcessCluster { return cluster }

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
