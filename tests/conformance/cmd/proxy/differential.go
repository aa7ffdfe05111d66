package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

const (
	rounds        = 24
	stepsPerRound = 40
	// watchStreams is the number of streams of each side.
	watchStreams = 3
	leases       = 3
)

// keys are written. The ranges overlap, two are quiet, and the last one is empty.
var (
	keys   = []string{"a", "b", "c", "d"}
	ranges = [][2]string{{"a", ""}, {"b", ""}, {"a", "c"}, {"b", "e"}, {"quiet", ""}, {"x", "\x00"}, {"c", "b"}}
)

// side is one way to the cluster.
type side struct {
	*clientv3.Client
	streams []*transcript
}

// comparison sends the same requests to the first member and through a proxy of the two others.
type comparison struct {
	ctx     context.Context
	rng     *rand.Rand
	cluster *members.Cluster
	proxy   *harness.Etcd
	// sides are the member and the proxy.
	sides [2]side
	// reader only sends serializable reads through the proxy, so that the cache may answer all of them.
	reader *clientv3.Client
	// future is the highest start revision of a watcher.
	future, compacted int64
}

// differential runs rounds of random requests. Each ends with a compaction, a kill or a restore.
func differential(dir, release string) (string, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	cluster, err := members.NewCluster(dir, release, release, release)
	if cluster != nil {
		defer cluster.End()
	}
	if err != nil {
		return "", err
	}
	c := &comparison{ctx: ctx, rng: rand.New(rand.NewPCG(harness.Seed(), 1)), cluster: cluster}
	if c.proxy, err = harness.StartProxy(harness.Ours, "grpc-proxy", dir+"/proxy", cluster.Endpoints()[1:]...); err != nil {
		return "", err
	}
	defer c.proxy.Kill()
	if c.reader, err = members.Connect(c.proxy.Endpoint); err != nil {
		return "", err
	}
	defer c.reader.Close()
	if c.sides[1].Client, err = members.Connect(c.proxy.Endpoint); err != nil {
		return "", err
	}
	defer c.sides[1].Close()
	if err := errors.Join(c.connect(), c.save()); err != nil {
		return "", err
	}
	defer func() { c.sides[0].Close() }()

	steps := []func() error{c.write, c.write, c.write, c.create, c.create, c.cancel, c.read, c.read, c.lease, c.burst}
	faults := []func() error{c.compact, c.kill, c.restore, c.kill, c.compact, c.save}
	count := max(4, harness.Share(rounds))
	for round := range count {
		for step := range stepsPerRound {
			if err := steps[c.rng.IntN(len(steps))](); err != nil {
				return "", fmt.Errorf("round %d, step %d: %w", round, step, err)
			}
		}
		for _, next := range []func() error{c.settle, faults[round%len(faults)], c.settle} {
			if err := next(); err != nil {
				return "", fmt.Errorf("end of round %d: %w", round, err)
			}
		}
	}
	return fmt.Sprintf("%d rounds of %d steps", count, stepsPerRound), nil
}

// connect connects to the member, and opens new streams on both sides.
func (c *comparison) connect() (err error) {
	if c.sides[0].Client, err = c.cluster.Members()[0].Connect(); err != nil {
		return err
	}
	for i := range c.sides {
		c.sides[i].streams = make([]*transcript, watchStreams)
		for n := range watchStreams {
			if c.sides[i].streams[n], err = newTranscript(c.ctx, c.sides[i].ActiveConnection()); err != nil {
				return err
			}
		}
	}
	return nil
}

// both repeats a request on each side while the cluster is unavailable, and compares the results.
func (c *comparison) both(what string, request func(context.Context, side) (string, error)) error {
	var results [2]string
	for i, s := range c.sides {
		err := harness.Again(c.ctx, func(ctx context.Context) (err error) {
			results[i], err = request(ctx, s)
			return err
		})
		if err != nil {
			results[i] = "error: " + err.Error()
		}
	}
	return same(what, results[:1], results[1:])
}

// revision returns the current revision, which the members of both sides have applied afterwards.
func (c *comparison) revision() (revision int64, err error) {
	err = c.both("revision", func(ctx context.Context, s side) (string, error) {
		got, err := s.Get(ctx, "none")
		if err == nil {
			revision = got.Header.Revision
		}
		return fmt.Sprint(revision), err
	})
	return revision, err
}

// change returns a random change through a random side.
func (c *comparison) change() func() error {
	s, lease := c.sides[c.rng.IntN(2)], clientv3.LeaseID(0)
	if c.rng.IntN(4) == 0 {
		lease = clientv3.LeaseID(1 + c.rng.IntN(leases))
	}
	var ops []clientv3.Op
	for _, at := range c.rng.Perm(len(keys))[:1+c.rng.IntN(2)] {
		op := clientv3.OpPut(keys[at], fmt.Sprint(c.rng.Uint32()), clientv3.WithLease(lease))
		if c.rng.IntN(4) == 0 {
			op = clientv3.OpDelete(keys[at])
		}
		ops = append(ops, op)
	}
	return func() error {
		return harness.Again(c.ctx, func(ctx context.Context) error {
			_, err := s.Txn(ctx).Then(ops...).Commit()
			if lease != 0 && !harness.Transient(err) {
				// The lease may not exist.
				return nil
			}
			return err
		})
	}
}

func (c *comparison) write() error { return c.change()() }

// burst requests progress while keys change.
func (c *comparison) burst() error {
	for range 10 {
		for _, t := range slices.Concat(c.sides[0].streams, c.sides[1].streams) {
			if err := t.requestProgress(); err != nil {
				return errors.Join(err, t.check(func() error { return nil }))
			}
		}
		if err := c.write(); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) create() error {
	revision, err := c.revision()
	if err != nil {
		return err
	}
	watched := ranges[c.rng.IntN(len(ranges))]
	starts := []int64{0, 0, 1 + c.rng.Int64N(revision), c.compacted, max(1, c.compacted-1), revision + c.rng.Int64N(4)}
	create := &pb.WatchCreateRequest{
		Key: []byte(watched[0]), RangeEnd: []byte(watched[1]), StartRevision: starts[c.rng.IntN(len(starts))],
		PrevKv: c.rng.IntN(3) == 0, Fragment: c.rng.IntN(3) == 0, WatchId: max(0, c.rng.Int64N(20)-12),
	}
	if filter := c.rng.IntN(6); filter < 2 {
		create.Filters = append(create.Filters, pb.WatchCreateRequest_FilterType(filter))
	}
	c.future = max(c.future, create.StartRevision)
	n := c.rng.IntN(watchStreams)
	err = c.ask(n, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	if err != nil || create.StartRevision == 0 || create.StartRevision >= c.compacted {
		return err
	}
	_, early := c.sides[0].streams[n].awaitEnd()
	id, err := c.sides[1].streams[n].awaitEnd()
	// etcd answers no progress request until the client has cancelled such a watcher.
	keeps := c.cluster.Members()[0].Release == harness.Ours && c.rng.IntN(2) == 0
	if err = errors.Join(early, err); err != nil || id < 0 || keeps {
		return err
	}
	return c.ask(n, cancellation(id))
}

func cancellation(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
}

func (c *comparison) cancel() error {
	// Otherwise, the last events of the watcher would depend on timing.
	if err := c.settle(); err != nil {
		return err
	}
	n := c.rng.IntN(watchStreams)
	ids := c.sides[0].streams[n].ids()
	if len(ids) == 0 {
		return nil
	}
	return c.ask(n, cancellation(ids[c.rng.IntN(len(ids))]))
}

// ask sends a request on one stream of each side, directly behind a progress request.
func (c *comparison) ask(n int, request *pb.WatchRequest) (err error) {
	for _, s := range c.sides {
		err = errors.Join(err, s.streams[n].requestProgress(), s.streams[n].ask(request))
	}
	return err
}

// settle waits until all watchers have all events, and compares them.
func (c *comparison) settle() error {
	revision, err := c.revision()
	for ; err == nil && revision < c.future; revision, err = c.revision() {
		if err := c.write(); err != nil {
			return err
		}
	}
	for n := 0; err == nil && n < watchStreams; n++ {
		member, proxy := c.sides[0].streams[n], c.sides[1].streams[n]
		if err = member.reach(revision); err != nil {
			return fmt.Errorf("at the member: %w", err)
		}
		if err = proxy.reach(revision); err == nil {
			err = proxy.differs(member)
		}
	}
	return err
}

func (c *comparison) read() error {
	read := ranges[c.rng.IntN(len(ranges))]
	return c.compareReads(read, int64(c.rng.IntN(3)/2)*(c.compacted+c.rng.Int64N(5)-2))
}

// compareReads reads a range linearizably, and then often enough to use the cache.
func (c *comparison) compareReads(read [2]string, revision int64) error {
	get := func(ctx context.Context, client *clientv3.Client, options ...clientv3.OpOption) (string, error) {
		got, err := client.Get(ctx, read[0], append(options, clientv3.WithRange(read[1]), clientv3.WithRev(revision))...)
		if err != nil {
			return "", err
		}
		return fmt.Sprint(got.Count, got.Kvs), nil
	}
	err := c.both("read", func(ctx context.Context, s side) (string, error) { return get(ctx, s.Client) })
	for range 3 {
		err = errors.Join(err, c.both("serializable read", func(ctx context.Context, s side) (string, error) {
			return get(ctx, s.Client, clientv3.WithSerializable())
		}), await(func() error {
			// This client has not seen the changes, so it may get them later.
			member, refused := get(c.ctx, c.sides[0].Client)
			proxy, alsoRefused := get(c.ctx, c.reader, clientv3.WithSerializable())
			return same("cached read", []string{fmt.Sprint(member, refused)}, []string{fmt.Sprint(proxy, alsoRefused)})
		}))
	}
	return err
}

// lease grants or revokes a lease through one side. Then both renew it and read its keys.
func (c *comparison) lease() error {
	id, client := int64(1+c.rng.IntN(leases)), pb.NewLeaseClient(c.sides[c.rng.IntN(2)].ActiveConnection())
	// The lease may exist or not. The comparison does not depend on the outcome.
	if c.rng.IntN(3) == 0 {
		_, _ = client.LeaseRevoke(c.ctx, &pb.LeaseRevokeRequest{ID: id})
	} else {
		_, _ = client.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3600 + c.rng.Int64N(100)})
	}
	if _, err := c.revision(); err != nil {
		return err
	}
	return c.both("lease", func(ctx context.Context, s side) (string, error) {
		renewed, err := s.KeepAliveOnce(ctx, clientv3.LeaseID(id))
		if err != nil {
			return "", err
		}
		left, err := s.TimeToLive(ctx, clientv3.LeaseID(id), clientv3.WithAttachedKeys())
		if err != nil {
			return "", err
		}
		slices.SortFunc(left.Keys, slices.Compare)
		return fmt.Sprintf("%d at %d, %d %q", renewed.TTL, renewed.Revision, left.GrantedTTL, left.Keys), nil
	})
}

func (c *comparison) compact() error {
	revision, err := c.revision()
	if err != nil || revision <= c.compacted {
		return err
	}
	c.compacted = revision - c.rng.Int64N(min(10, revision-c.compacted))
	_, err = c.sides[c.rng.IntN(2)].Compact(c.ctx, c.compacted, clientv3.WithCompactPhysical())
	// A write lets both sides wait for the compaction.
	return errors.Join(err, c.write())
}

// kill kills both members of the proxy, one after the other, while keys change.
func (c *comparison) kill() error {
	for _, victim := range c.cluster.Members()[1:] {
		victim.Kill()
		if err := errors.Join(c.burst(), victim.Restart(c.cluster.Initial()), victim.AwaitReady()); err != nil {
			return err
		}
	}
	return nil
}

// tool runs Stanchion's program.
func tool(args ...string) error {
	_, err := harness.Output(nil, harness.Binary(), args...)
	return err
}

func (c *comparison) save() error {
	return tool("ctl", "--endpoints="+c.cluster.Endpoints()[0], "snapshot", "save", c.cluster.Dir+"/backup.db")
}

// restore replaces the cluster by its backup, with the same ids. In half of the cases, the proxy sees it only after it has passed
// the old revision.
func (c *comparison) restore() error {
	before, err := c.revision()
	for _, read := range ranges {
		err = errors.Join(err, c.compareReads(read, 0))
	}
	isHidden := c.rng.IntN(2) == 0
	if isHidden {
		err = errors.Join(err, syscall.Kill(c.proxy.PID(), syscall.SIGSTOP))
	}
	c.sides[0].Close()
	c.cluster.End()
	for _, m := range c.cluster.Members() {
		err = errors.Join(err, os.RemoveAll(m.Dir), tool("util", "snapshot", "restore", c.cluster.Dir+"/backup.db",
			"--name="+m.Name, "--data-dir="+m.Dir, "--initial-cluster="+c.cluster.Initial(),
			"--initial-cluster-token=members", "--initial-advertise-peer-urls="+m.Peer))
	}
	if err = errors.Join(err, c.cluster.StartAll()); err != nil {
		return err
	}
	if isHidden {
		err = c.cluster.Members()[0].Calmly(func(ctx context.Context, client *clientv3.Client) error {
			for {
				if put, err := client.Put(ctx, "filler", ""); err != nil || put.Header.Revision > before {
					return err
				}
			}
		})
		err = errors.Join(err, syscall.Kill(c.proxy.PID(), syscall.SIGCONT))
	}
	// The old streams of the proxy stay open, so that new watchers meet their shared watches.
	c.future, c.compacted = 0, 0
	if err = errors.Join(err, c.connect()); err != nil {
		return err
	}
	for _, read := range ranges {
		err = errors.Join(err, c.compareReads(read, 0))
	}
	hash, hashing := c.sides[0].HashKV(c.ctx, c.cluster.Endpoints()[0], 0)
	if hashing == nil {
		c.compacted = max(0, hash.CompactRevision)
	}
	return errors.Join(err, hashing)
}

// fatal marks an error that waiting does not remove.
type fatal struct{ error }

// await repeats a check until it succeeds.
func await(check func() error) error {
	pause := time.Millisecond
	for deadline := time.Now().Add(harness.Patience); ; pause = min(2*pause, 100*time.Millisecond) {
		err := check()
		if err == nil || errors.As(err, &fatal{}) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pause)
	}
}

func unless(isRight bool, format string, args ...any) error {
	if isRight {
		return nil
	}
	return fmt.Errorf(format, args...)
}
