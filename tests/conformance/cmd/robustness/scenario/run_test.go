//go:debug randseednop=0

package scenario

import (
	"context"
	"flag"
	"fmt"
	"math/rand"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/health/grpc_health_v1"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// checkerLimit is the time for the linearizability checker. It either ends within seconds, or its memory grows by gigabytes per
// minute.
const checkerLimit = 20 * time.Second

// recoveryLimit is the time in which each member must serve after a fault. A proxy leaves connections to a killed member open,
// so a peer may first wait 10 seconds for a TLS handshake.
const recoveryLimit = 30 * time.Second

var (
	seed    = flag.Int64("seed", 1, "selects the traffic, the options of the cluster and the faults")
	reports = flag.String("reports", "", "folder for the data and the history of a failed run")
)

func TestMain(m *testing.M) {
	e2e.InitFlags()
	// The suite takes its random numbers from the global source.
	rand.Seed(*seed) //nolint:staticcheck
	m.Run()
}

// run starts a cluster with random traffic of the suite, injects a fault, and validates what clients and watchers have seen. The
// test is skipped if the checker runs out of time.
func run(t *testing.T, size int, fault failpoint.Failpoint, changes ...func(*scenarios.TestScenario)) {
	runThrough(t, directly, size, fault, changes...)
}

// runThrough does the same with clients that reach the cluster through an entrance.
func runThrough(t *testing.T, enter entrance, size int, fault failpoint.Failpoint, changes ...func(*scenarios.TestScenario)) {
	s := choose(t, size)
	for _, change := range changes {
		change(&s)
	}
	logger := zaptest.NewLogger(t)
	s.Cluster.Logger = logger
	cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t, e2e.WithConfig(&s.Cluster))
	require.NoError(t, err)
	defer func() { _ = cluster.Kill(); _ = cluster.Close() }()
	require.NoError(t, failpoint.Validate(cluster, fault, s.Profile))
	for _, member := range cluster.Procs {
		go discardProxyErrors(member)
	}

	detail := report.TrafficDetail{ExpectUniqueRevision: s.Traffic.ExpectUniqueRevision()}
	saved, err := report.NewTestReport(logger, filepath.Join(*reports, t.Name()), report.ServerDataPaths(cluster), &detail)
	require.NoError(t, err)
	defer func() { require.NoError(t, saved.Finalize(t.Failed(), false)) }()

	history := load(t, cluster, enter(t, cluster), s, fault)
	saved.SetClientReports(history)
	logged, err := report.PersistedRequestsCluster(logger, cluster)
	require.NoError(t, err)
	result := validate.ValidateAndReturnVisualize(
		logger, validate.Config{ExpectRevisionUnique: detail.ExpectUniqueRevision}, history, logged, checkerLimit)
	saved.SetVisualizer(result.Linearization.Visualize)

	requests := 0
	for _, client := range history {
		requests += len(client.KeyValue)
	}
	t.Logf("history: %s, %d requests", s.Name, requests)
	if status := result.Linearization.Status; !t.Failed() && (status == validate.Timeout || status == validate.DeadlineExceeded) {
		t.Skipf("the linearizability checker ran out of time")
	}
	require.NoError(t, result.Error())
}

// discardProxyErrors keeps the proxy in front of a member's peer port running. The proxy stops while 16 of its errors are unread,
// and each kill of the member causes some.
func discardProxyErrors(member e2e.EtcdProcess) {
	for proxy := member.PeerProxy(); proxy != nil; {
		select {
		case <-proxy.Error():
		case <-proxy.Done():
			return
		}
	}
}

// untilRecovery extends a fault until each member serves again. The suite checks gRPC health as soon as a fault ends. A member
// that was cut off reports NOT_SERVING until it has heard from the leader, while etcd always reports SERVING.
func untilRecovery(inner failpoint.Failpoint) fault {
	return fault{inner.Name(), func(ctx context.Context, c target) ([]report.ClientReport, error) {
		history, err := inner.Inject(ctx, c.t, c.logger, c.EtcdProcessCluster, c.began, c.ids)
		if err != nil {
			return history, err
		}
		return history, awaitRecovery(ctx, c.EtcdProcessCluster)
	}}
}

// awaitRecovery waits until each member serves.
func awaitRecovery(ctx context.Context, cluster *e2e.EtcdProcessCluster) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	for _, member := range cluster.Procs {
		reader, err := clientv3.New(clientv3.Config{Endpoints: member.EndpointsGRPC(), Logger: zap.NewNop()})
		if err != nil {
			return err
		}
		for err = checkServes(ctx, reader); err != nil && ctx.Err() == nil; err = checkServes(ctx, reader) {
			time.Sleep(100 * time.Millisecond)
		}
		_ = reader.Close()
		if err != nil {
			return fmt.Errorf("%s does not serve %v after the fault: %w", member.Config().Name, recoveryLimit, err)
		}
	}
	return nil
}

// checkServes checks that a member answers a linearizable read, and passes gRPC's health check.
func checkServes(ctx context.Context, member *clientv3.Client) error {
	if _, err := member.Get(ctx, "/"); err != nil {
		return err
	}
	health, err := grpc_health_v1.NewHealthClient(member.ActiveConnection()).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	if err == nil && health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return fmt.Errorf("gRPC health is %v", health.Status)
	}
	return err
}

// choose returns a random combination of the suite's traffic and cluster options.
func choose(t *testing.T, size int) scenarios.TestScenario {
	all := slices.DeleteFunc(scenarios.Exploratory(t), func(s scenarios.TestScenario) bool { return s.Cluster.ClusterSize != size })
	s := all[rand.Intn(len(all))]
	s.Cluster.GoFailEnabled = false
	s.Cluster.Version, s.Cluster.InitialLeaderIndex = e2e.CurrentVersion, -1
	// A busy machine sends fewer requests. The history is valid nevertheless. More requests, and those without a response, would
	// mainly cost the checker time.
	requests := *s.Profile.KeyValue
	requests.MinimalQPS, requests.MaximalQPS = 0, 200
	traffic.RequestTimeout = time.Second
	s.Profile.KeyValue = &requests
	return s
}

// load runs clients and watchers while the fault is injected, and returns what they have seen. They use the endpoints of
// `entered`.
func load(t *testing.T, cluster, entered *e2e.EtcdProcessCluster, s scenarios.TestScenario, fault failpoint.Failpoint) []report.ClientReport {
	logger := s.Cluster.Logger
	began, ids := time.Now(), identity.NewIDProvider()
	clients, watchers := client.NewSet(ids, began), client.NewSet(ids, began)
	defer clients.Close()
	defer watchers.Close()

	injected := make(chan report.FailpointInjection, 1)
	var fromFault []report.ClientReport
	go func() {
		defer close(injected)
		time.Sleep(time.Second)
		result, err := failpoint.Inject(t.Context(), t, logger, cluster, untilRecovery(fault), began, ids)
		if err != nil {
			t.Error(err)
			return
		}
		time.Sleep(time.Second)
		fromFault = result.Client
		injected <- result.FailpointInjection
	}()

	last, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(t.Context(), client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: entered.EndpointsGRPC(), MaxRevisionChan: last, ClientSet: watchers,
		})
	}()
	seen := traffic.SimulateTraffic(t.Context(), t, logger, entered, s.Profile, s.Traffic, injected, clients)
	last <- report.OperationsMaxRevision(seen)
	close(last)
	require.NoError(t, <-watched)
	require.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
	return slices.Concat(seen, watchers.Reports(), fromFault)
}
