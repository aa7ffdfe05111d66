package play

import (
	"context"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// refusing is a server that refuses grants and reads.
type refusing struct {
	clientv3.Lease
	clientv3.KV
}

func (refusing) Grant(ctx context.Context, _ int64) (*clientv3.LeaseGrantResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (refusing) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return nil, errors.ErrUnsupported
}

func TestWorkloadsHideNoRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		working, dusk := context.WithTimeout(t.Context(), day.Length)
		defer dusk()
		p := &play{working: working, dawn: make(chan struct{})}
		p.began.Store(new(time.Now()))
		close(p.dawn)
		c := &client{play: p, Client: &clientv3.Client{Lease: refusing{}, KV: refusing{}}}
		require.Error(t, c.raise(working, "a", nil))
		leases(c)
		p.tasks.Wait()
		require.True(t, slices.ContainsFunc(p.record.Calls, func(c record.Call) bool { return c.Outcome == record.Refused }))
	})
}

func TestACallIsRepeatedAfterBothFormsOfAnInvalidToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{play: &play{working: t.Context()}}
		answers := []error{rpctypes.ErrInvalidAuthToken, errors.New(rpctypes.ErrGRPCInvalidAuthToken.Error()), nil}
		require.True(t, c.do("lock", func(context.Context) (err error) {
			err, answers = answers[0], answers[1:]
			return err
		}))
	})
}

func TestACallThatSucceedsKeepsItsLastRefusal(t *testing.T) {
	var p play
	require.NoError(t, p.measure(t.Context(), record.Call{}, timeout, func(ctx context.Context) error {
		ctx.Value(refusalKey{}).(*atomic.Pointer[error]).Store(new(errors.New("the database is damaged")))
		return nil
	}))
	require.Equal(t, "succeeded, after: the database is damaged", p.record.Calls[0].Err)
}

func TestAWatchShowsAPutAndItsExpiry(t *testing.T) {
	kv := pair("a", "new", 3)
	check := func(events ...*clientv3.Event) error {
		responses := make(chan clientv3.WatchResponse, 1)
		responses <- clientv3.WatchResponse{Events: events}
		close(responses)
		return awaitExpiry(responses, kv)
	}
	put, deletion := &clientv3.Event{Kv: kv}, &clientv3.Event{Type: mvccpb.DELETE, PrevKv: kv}
	require.NoError(t, check(put, deletion))
	require.ErrorContains(t, check(), "lacks the PUT")
	require.ErrorContains(t, check(put), "lacks the DELETE")
	require.Error(t, check(&clientv3.Event{Kv: pair("a", "new", 4)}, deletion))
	require.Error(t, check(put, &clientv3.Event{Type: mvccpb.DELETE}))
}

func TestASnapshotMustMatchItsHash(t *testing.T) {
	hash := sha256.Sum256([]byte("data"))
	require.NoError(t, checkSnapshot(append([]byte("data"), hash[:]...)))
	require.Error(t, checkSnapshot(append([]byte("date"), hash[:]...)))
	require.Error(t, checkSnapshot(nil))
}

func TestAnExitCodeIsComparedWithTheReport(t *testing.T) {
	program := filepath.Join(t.TempDir(), "stanchion")
	require.NoError(t, os.WriteFile(program, []byte("#!/bin/sh\necho {}\n"), 0o755))
	t.Setenv("CONFORMANCE_BINARY", program)
	p := &play{cluster: &cluster{}}
	report[record.Status](p, "status")
	report[record.Doctor](p, "doctor")
	require.Equal(t, []string{"status"}, p.record.WrongExitCodes)
}

func TestATimeoutNamesTheRefusalBeforeIt(t *testing.T) {
	p := &play{ledger: newLedger()}
	_ = p.measure(t.Context(), record.Call{}, timeout, func(ctx context.Context) error {
		_ = p.intercept(ctx, "", nil, nil, nil, func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			return status.Error(codes.Unavailable, "the database is damaged")
		})
		return context.DeadlineExceeded
	})
	require.Contains(t, p.record.Calls[0].Err, "is damaged")
}

// forgetting is a server that knows no lease, and fails each compare.
type forgetting struct{ refusing }

func (forgetting) TimeToLive(context.Context, clientv3.LeaseID, ...clientv3.LeaseOption) (*clientv3.LeaseTimeToLiveResponse, error) {
	return &clientv3.LeaseTimeToLiveResponse{TTL: -1}, nil
}

func (forgetting) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return &clientv3.GetResponse{}, nil
}

func (f forgetting) Txn(context.Context) clientv3.Txn     { return f }
func (f forgetting) If(...clientv3.Cmp) clientv3.Txn      { return f }
func (f forgetting) Then(...clientv3.Op) clientv3.Txn     { return f }
func (f forgetting) Else(...clientv3.Op) clientv3.Txn     { return f }
func (forgetting) Commit() (*clientv3.TxnResponse, error) { return &clientv3.TxnResponse{}, nil }

func TestLostLocksAndLeasesAreNoticed(t *testing.T) {
	c := &client{play: &play{working: t.Context()}, Client: &clientv3.Client{Lease: forgetting{}, KV: forgetting{}}}
	require.ErrorContains(t, c.raise(t.Context(), "a", concurrency.NewMutex(nil, "lock")), "does not own")
	require.True(t, c.hasEnded(1))
}

func TestAWatchEndsOnlyWithAKnownCause(t *testing.T) {
	for _, err := range []error{rpctypes.ErrNoLeader, rpctypes.ErrCompacted, errors.New(rpctypes.ErrGRPCInvalidAuthToken.Error())} {
		require.True(t, mayEndWatch(err), err)
	}
	require.False(t, mayEndWatch(nil))
	require.False(t, mayEndWatch(rpctypes.ErrTooManyRequests))
}

func TestACrashDuringAStopIsRecorded(t *testing.T) {
	p := play{dir: t.TempDir()}
	p.noteExit(record.Exit{}, true)
	p.noteExit(record.Exit{Crashed: true}, true)
	require.Equal(t, []record.Exit{{Crashed: true}}, p.record.Exits)
	saved, err := os.ReadFile(filepath.Join(p.dir, recordFile))
	require.NoError(t, err)
	require.Contains(t, string(saved), `"Crashed": true`, "the play may fail before its end")
}
