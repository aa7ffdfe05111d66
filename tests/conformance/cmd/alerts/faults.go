package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/relay"
)

// quota is the size of the database at which the members refuse writes.
const quota = 32 << 20

// cluster has three members under load. The peer port of the last one is behind a relay.
type cluster struct {
	*members.Cluster
	job        string
	prometheus *prometheus
	// isCut is true while no member can reach the last one.
	isCut   atomic.Bool
	relays  *relay.Relays
	endLoad context.CancelFunc
	// archive is the target of the continuous backup. etcd has none.
	archive string
	// isSplit: the last member has another target.
	isSplit bool
}

func newCluster(job string) *cluster {
	return &cluster{job: job, relays: relay.New(), endLoad: func() {}}
}

func (c *cluster) start(dir, release string) error {
	c.Cluster = &members.Cluster{Dir: dir}
	c.archive = dir + "/archive"
	for i := range 3 {
		if i == 2 && c.isSplit {
			c.archive += "-other"
		}
		if err := os.MkdirAll(c.archive, 0o755); err != nil {
			return err
		}
		m, err := members.New(dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return err
		}
		m.Flags = append(m.Flags, fmt.Sprintf("--quota-backend-bytes=%d", quota))
		if release == harness.Ours {
			m.Flags = append(m.Flags, "--backup-to="+c.archive, "--scrub-interval=2s")
		}
		if i == 2 {
			address, err := c.relays.Peers(strings.TrimPrefix(m.Listen, "http://"), func(uint64) relay.Gate {
				return func(bool) bool { return !c.isCut.Load() }
			})
			if err != nil {
				return err
			}
			m.Peer = "http://" + address
		}
		c.Append(m)
	}
	if err := c.StartAll(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.endLoad = cancel
	for _, m := range c.Members() {
		client, err := m.Connect()
		if err != nil {
			return err
		}
		go load(ctx, client)
	}
	return nil
}

// load writes to one member until the context ends. Errors are expected during faults. Without a leader, they come at once.
func load(ctx context.Context, client *clientv3.Client) {
	defer client.Close()
	ctx = clientv3.WithRequireLeader(ctx)
	for ctx.Err() == nil {
		short, cancel := context.WithTimeout(ctx, time.Second)
		_, _ = client.Put(short, "load", "")
		cancel()
		time.Sleep(10 * time.Millisecond)
	}
}

// addresses returns the targets for Prometheus.
func (c *cluster) addresses() []string {
	var list []string
	for _, m := range c.Members() {
		list = append(list, strings.TrimPrefix(m.Client, "http://"))
	}
	return list
}

func (c *cluster) end() {
	c.endLoad()
	c.relays.Close()
	if c.Cluster != nil {
		c.End()
	}
}

// fault is a problem of a cluster with the alerts that it must raise.
type fault struct {
	name   string
	alerts []string
	inject func(*cluster) (repair, error)
}

// faultsOf returns the faults of a group that a cluster can have.
func (c *cluster) faultsOf(group []fault) []fault {
	return slices.DeleteFunc(slices.Clone(group), func(f fault) bool {
		return c.job == "etcd" && (slices.Contains(f.alerts, "EtcdBackupLate") || slices.Contains(f.alerts, "EtcdDamage"))
	})
}

// repair ends a fault.
type repair func() error

// faults are injected in this order, and those of one group at the same time. The first group needs the longest time until its
// alerts end.
var faults = [][]fault{
	{
		{"a member that dies three times", []string{"EtcdMemberRestarts"}, crash},
		{"leadership that moves six times", []string{"EtcdLeaderChanges"}, moveLeader},
		{"a damaged checkpoint", []string{"EtcdDamage"}, damageCheckpoint},
	},
	{
		{"a slow disk", []string{"EtcdSlowDisk"}, slowDisk},
		{"a low limit of file descriptors", []string{"EtcdFileDescriptors"}, fewDescriptors},
		{"a missing target of the backup", []string{"EtcdBackupLate"}, hideArchive},
	},
	{
		{"a peer port that is cut off", []string{"EtcdPeerDisconnected"}, cutPeer},
		{"a store that differs", []string{"EtcdAlarm"}, corrupt},
	},
	{{"the death of one member", []string{"EtcdMemberDown"}, func(c *cluster) (repair, error) { return c.kill(1) }}},
	{{"the death of two members", []string{"EtcdNoLeader", "EtcdRequestsFail"}, func(c *cluster) (repair, error) { return c.kill(2) }}},
	{{"a database at 90 % of its quota", []string{"EtcdDatabaseNearQuota"}, func(c *cluster) (repair, error) { return c.fill(quota * 9 / 10) }}},
	{{"a full database", []string{"EtcdAlarm"}, func(c *cluster) (repair, error) { return c.fill(2 * quota) }}},
}

// slowDisk delays each sync of one member.
func slowDisk(c *cluster) (repair, error) {
	delay := exec.Command("strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync",
		"-e", "inject=fdatasync,fsync:delay_enter=900000", "-p", strconv.Itoa(c.Members()[0].PID()))
	delay.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := delay.Start(); err != nil {
		return nil, err
	}
	return func() error {
		// With SIGINT, strace detaches from the member.
		err := delay.Process.Signal(syscall.SIGINT)
		_ = delay.Wait()
		return err
	}, nil
}

// fewDescriptors keeps the limit of the running second member a little above what it uses.
func fewDescriptors(c *cluster) (repair, error) {
	pid := c.Members()[1].PID()
	var usual unix.Rlimit
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &usual); err != nil {
		return nil, err
	}
	lower := func() error {
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err != nil {
			return err
		}
		return unix.Prlimit(pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(len(open) * 11 / 10), Max: usual.Max}, nil)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() {
		err := lower()
		for err == nil && ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
			err = lower()
		}
		ended <- err
	}()
	return func() error {
		cancel()
		return errors.Join(<-ended, unix.Prlimit(pid, unix.RLIMIT_NOFILE, &usual, nil))
	}, nil
}

// hideArchive renames the target of the backup, as if its file system were not mounted.
func hideArchive(c *cluster) (repair, error) {
	hidden := c.archive + ".hidden"
	return func() error { return os.Rename(hidden, c.archive) }, os.Rename(c.archive, hidden)
}

// damageCheckpoint overwrites a file that the member writes again by itself.
func damageCheckpoint(c *cluster) (repair, error) {
	return func() error { return nil }, os.WriteFile(c.Members()[1].Dir+"/member/index-checkpoint", []byte("damage"), 0o600)
}

func cutPeer(c *cluster) (repair, error) {
	c.isCut.Store(true)
	c.relays.Reset()
	return func() error { c.isCut.Store(false); return nil }, nil
}

// kill ends the first members. The repair starts them again.
func (c *cluster) kill(count int) (repair, error) {
	dead := c.Members()[:count]
	for _, m := range dead {
		m.Kill()
	}
	return func() error {
		for _, m := range dead {
			if err := m.Restart(c.Initial()); err != nil {
				return err
			}
		}
		for _, m := range dead {
			if err := m.AwaitReady(); err != nil {
				return err
			}
		}
		return nil
	}, nil
}

// fill writes up to this many bytes, or until the cluster refuses more. The repair is that of docs/emergencies.md.
func (c *cluster) fill(bytes int) (repair, error) {
	const piece = 1 << 20
	err := c.Members()[0].Calmly(func(ctx context.Context, client *clientv3.Client) error {
		for written := 0; written < bytes; written += piece {
			if _, err := client.Put(ctx, "big", strings.Repeat("x", piece)); err != nil {
				if strings.Contains(err.Error(), "database space exceeded") {
					return nil
				}
				return err
			}
		}
		return nil
	})
	return c.free, err
}

func (c *cluster) free() error {
	return c.Members()[0].Calmly(func(ctx context.Context, client *clientv3.Client) error {
		now, err := client.Get(ctx, "big")
		if err != nil {
			return err
		}
		if _, err := client.Compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
			return err
		}
		for _, m := range c.Members() {
			if _, err := client.Defragment(ctx, m.Client); err != nil {
				return err
			}
		}
		_, err = client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
		return err
	})
}

// crash kills and starts the first member three times. Each process runs until Prometheus has seen it.
func crash(c *cluster) (repair, error) {
	for i := range 3 {
		restart, _ := c.kill(1)
		if err := restart(); err != nil {
			return nil, err
		}
		seen := fmt.Sprintf(`changes(process_start_time_seconds{instance="%s"}[5m]) > %d`, c.addresses()[0], i)
		if err := c.prometheus.awaitData(seen); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// moveLeader transfers leadership between the other two members.
func moveLeader(c *cluster) (repair, error) {
	for i := range 6 {
		if err := c.Lead(c.Members()[1+i%2]); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// corrupt raises the alarm that members raise when their stores differ.
func corrupt(c *cluster) (repair, error) {
	alarm := func(action pb.AlarmRequest_AlarmAction) error {
		return c.Members()[0].Calmly(func(ctx context.Context, client *clientv3.Client) error {
			status, err := client.Status(ctx, c.Members()[0].Client)
			if err != nil {
				return err
			}
			_, err = pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx,
				&pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_CORRUPT, MemberID: status.Header.MemberId})
			return err
		})
	}
	return func() error { return alarm(pb.AlarmRequest_DEACTIVATE) }, alarm(pb.AlarmRequest_ACTIVATE)
}
