package main

// The cluster, with its disks, links and faults.

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
	"stanchion.invalid/conformance/internal/relay"
	"stanchion.invalid/conformance/internal/syncs"
)

const (
	// usualDelay is the time of a sound sync or round trip. Without it, the processors would limit the rate.
	usualDelay = 2 * time.Millisecond
	// The user app may use only the keys with the prefix. The certificate `nameless` names no user.
	root, app, nameless = "root", "app", "nameless"
	prefix, password    = "/app/", "sick"
)

type cluster struct {
	members.Cluster
	disks [3]disk
	// runsEarlier says which members start with the earlier build.
	runsEarlier [3]bool
	// links has the link between two members at the position of the third one.
	links [3]relay.Link
	// tls has the settings of each user, and ctlFlags those of root. Both are empty without users.
	tls      map[string]*tls.Config
	ctlFlags []string
	cleanups []func()
}

type disk struct {
	isSlow atomic.Bool
	// Syncs hang while these are locked.
	whole, database sync.RWMutex
}

func (d *disk) sync(path string) {
	d.whole.RLock()
	defer d.whole.RUnlock()
	if strings.HasSuffix(path, "member/snap/db") {
		d.database.RLock()
		defer d.database.RUnlock()
	}
	if d.isSlow.Load() {
		time.Sleep(300 * time.Millisecond)
	} else {
		time.Sleep(usualDelay)
	}
}

func (c *cluster) hang(place int) func() {
	c.disks[place].whole.Lock()
	return c.disks[place].whole.Unlock
}

func hangFollower(c *cluster) func() { return c.hang(follower) }

func hangDatabase(c *cluster) func() {
	c.disks[leader].database.Lock()
	return c.disks[leader].database.Unlock
}

func slowDisks(places ...int) func(*cluster) func() {
	return func(c *cluster) func() {
		set := func(isSlow bool) {
			for _, place := range places {
				c.disks[place].isSlow.Store(isSlow)
			}
		}
		set(true)
		return func() { set(false) }
	}
}

func cut(c *cluster) func() { return c.link(leader, follower).Cut() }

func moveLeaderAway(c *cluster) func() {
	set := func(roundTrip time.Duration) {
		c.link(leader, bystander).SetRoundTrip(roundTrip)
		c.link(leader, follower).SetRoundTrip(roundTrip)
	}
	set(600 * time.Millisecond)
	return func() { set(usualDelay) }
}

func (c *cluster) link(one, other int) *relay.Link {
	return &c.links[leader+bystander+follower-one-other]
}

// start founds the cluster of a scenario, and gives the first member the leadership.
func (c *cluster) start(s scenario) error {
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return err
	}
	for place := range c.disks {
		if err := c.add(s, place); err != nil {
			return err
		}
		c.links[place].SetRoundTrip(usualDelay)
	}
	if s.hasUsers {
		if err := c.secure(); err != nil {
			return err
		}
	}
	if err := c.StartAll(); err != nil {
		return err
	}
	if s.hasUsers {
		if err := c.Change(c.Members()[leader], "users", enableUsers); err != nil {
			return err
		}
	}
	return c.Lead(c.Members()[leader])
}

func (c *cluster) end() {
	c.End()
	for _, cleanup := range c.cleanups {
		cleanup()
	}
}

// add creates a member with its disk, and with a relay in front of its peer port.
func (c *cluster) add(s scenario, place int) error {
	release := harness.Ours
	if place < s.etcds {
		release = etcd
	}
	m, errMember := members.New(c.Dir, fmt.Sprint("m", place), release)
	number, errPort := harness.FreePort()
	filter, errFilter := syncs.NewFilter(c.disks[place].sync)
	if err := errors.Join(errMember, errPort, errFilter); err != nil {
		return err
	}
	port := relay.Port{
		Address: fmt.Sprint("127.0.0.1:", number), Target: strings.TrimPrefix(m.Listen, "http://"),
		Route: func(accepted net.Conn) *relay.Link { return c.route(accepted, place) },
	}
	m.Peer, m.Flags = "http://"+port.Address, []string{"--bcrypt-cost=4"}
	c.runsEarlier[place] = s.beginsEarlier
	m.Launch = func(cmd *exec.Cmd) error {
		if c.runsEarlier[place] {
			cmd.Path = *earlier
		}
		return filter.Start(cmd)
	}
	if place == leader && s.flag != "" {
		m.Flags = append(m.Flags, s.flag)
	}
	c.Append(m)
	// A process that another case is starting can hold FreePort's socket until its exec.
	return members.Retry(harness.Patience, func() error {
		shut, err := port.Open()
		if err == nil {
			c.cleanups = append(c.cleanups, shut)
		}
		return err
	})
}

// route returns the link of a connection to a peer port.
func (c *cluster) route(accepted net.Conn, to int) *relay.Link {
	pids := make([]int, len(c.disks))
	for place, m := range c.Members() {
		if m.Runs() {
			pids[place] = m.PID()
		}
	}
	from, err := relay.Sender(accepted, pids)
	switch {
	case err != nil:
		log.Fatalf("the sender of a connection: %v", err)
	case from < 0:
		// The sender has given up.
		accepted.Close()
	case from != to:
		return c.link(from, to)
	}
	return &relay.Link{}
}

// secure issues the certificates. Members have that of root, so a forwarded call with their identity would be allowed everything.
func (c *cluster) secure() error {
	authority, err := pki.New(c.Dir + "/pki")
	if err != nil {
		return err
	}
	c.tls = map[string]*tls.Config{}
	pairs := map[string]pki.Pair{}
	for user, name := range map[string]string{root: root, app: app, nameless: ""} {
		pairs[user], err = authority.Issue(user, func(it *x509.Certificate) {
			it.Subject.CommonName, it.Subject.Organization = name, []string{"judge"}
		})
		if err != nil {
			return err
		}
		if c.tls[user], err = authority.Client(new(pairs[user])); err != nil {
			return err
		}
	}
	cert, key, ca := pairs[root].Cert, pairs[root].Key, authority.CA()
	c.ctlFlags = []string{"--cert=" + cert, "--key=" + key, "--cacert=" + ca}
	for _, m := range c.Members() {
		for _, side := range []string{"--", "--peer-"} {
			m.Secure(c.tls[root], side+"cert-file="+cert, side+"key-file="+key, side+"trusted-ca-file="+ca, side+"client-cert-auth")
		}
	}
	return nil
}

func enableUsers(ctx context.Context, admin *clientv3.Client) error {
	for _, name := range []string{root, app} {
		// An earlier attempt may have added both. Otherwise the grant fails too.
		_, _ = admin.RoleAdd(ctx, name)
		_, _ = admin.UserAdd(ctx, name, password)
		if _, err := admin.UserGrantRole(ctx, name, name); err != nil {
			return err
		}
	}
	_, err := admin.RoleGrantPermission(ctx, app, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite))
	if err == nil {
		_, err = admin.AuthEnable(ctx)
	}
	return err
}
