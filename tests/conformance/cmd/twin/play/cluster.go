package play

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
	"stanchion.invalid/conformance/internal/relay"
	"stanchion.invalid/conformance/internal/syncs"
)

// password is the password of all users.
const password = "twin"

// limits is the limits file. Only the client `uploads` reaches a limit.
const limits = `clients: {"*": {requests-per-second: 20000}}
prefixes: {/uploads/: {size: 32MB}, /registry/: {size: 1GB}}
`

// cluster has the machines and the network between them.
type cluster struct {
	machines []*machine
	// standby is nil on a day without one.
	standby *machine
	// list is the value of --initial-cluster.
	list string
	// links has the link between two members under their names in order, such as "ac".
	links map[string]*relay.Link

	// scratch is a directory in memory, and archive the target of the backup.
	scratch, archive string
	// authority and clientTLS are empty on a day without TLS.
	authority string
	clientTLS *tls.Config
}

// found starts the cluster without delays, and waits until it serves.
func (p *play) found() {
	p.cluster = &cluster{links: map[string]*relay.Link{}, scratch: filepath.Join(p.dir, "scratch")}
	mountMemory(p.scratch)
	p.archive = p.newDirectory("archive")
	if p.day.Has(day.SmallMemory) {
		showMemory(p.scratch, smallMemory)
	}
	tlsFlags := p.issueCertificates()
	var list []string
	for _, name := range day.Each(p.day.Members()) {
		m := p.newMachine(name, tlsFlags)
		for _, other := range p.machines {
			p.links[other.Name+name] = &relay.Link{}
		}
		p.machines, list = append(p.machines, m), append(list, name+"="+m.Peer)
	}
	p.list = strings.Join(list, ",")
	for _, m := range p.machines {
		m.Flags = append(m.Flags, p.ownFlags(m)...)
		m.admin = p.connect(p.newLine(day.Fast), "", m.Client)
		go p.supervise(m)
	}
	prepare("the founding", p.isWhole)

	if p.day.Has(day.AutoJoin) && p.day.Etcd != "" {
		p.enableAutoJoin()
	}
	if p.day.Has(day.Users) {
		p.enableUsers()
	}
	if p.day.Has(day.Standby) && p.release == harness.Ours {
		p.standby = p.newMachine(day.StandbyName, tlsFlags)
		p.standby.Command = []string{"standby", "--from=" + p.archive}
		go p.supervise(p.standby)
	}
}

// newMachine returns a machine with the flags that both twins have. It starts no process.
func (p *play) newMachine(name string, tlsFlags []string) *machine {
	address := func(port int) string { return record.Address(name, port) }
	m := &machine{Member: &members.Member{
		Name: name, Release: p.release, Dir: filepath.Join(p.dir, name), Flags: []string{"--bcrypt-cost=4"},
		Client: "http://" + address(2379), Peer: "http://" + address(2380), Listen: "http://" + address(2381),
	}}
	m.port = relay.Port{Address: address(2380), Target: address(2381), Route: func(c net.Conn) *relay.Link { return p.route(c, m) }}
	m.volume = newVolume(filepath.Join(p.scratch, "volume-"+name), m.Dir)
	filter, err := syncs.NewFilter(m.volume.sync)
	must("the disk of "+name, err)
	m.Launch = filter.Start
	if strings.Contains(p.day.Etcd, name) {
		m.Release = Etcd
	}
	if m.isOurs() {
		must("the clock of "+name, m.OwnClock())
	} else if p.day.Has(day.SmallMemory) {
		// Go does not look at the size of the machine.
		m.Env = []string{fmt.Sprint("GOMEMLIMIT=", smallMemory*3/4)}
	}
	if p.day.Has(day.TLS) {
		m.Secure(p.clientTLS, tlsFlags...)
	}
	if p.day.Has(day.ShortLog) {
		m.Flags = append(m.Flags, "--snapshot-count=20", "--snapshot-catchup-entries=20")
	}
	return m
}

// ownFlags returns the flags for the options that etcd lacks.
func (p *play) ownFlags(m *machine) (flags []string) {
	add := func(option day.Option, applies bool, flag string) {
		if m.isOurs() && p.day.Has(option) && applies {
			flags = append(flags, flag)
		}
	}
	limitsFile := filepath.Join(p.scratch, "limits.yaml")
	must("the limits file", os.WriteFile(limitsFile, []byte(limits), 0o600))
	add(day.AutoJoin, p.day.Etcd == "", "--auto-join")
	add(day.Priority, m.Name == "a", "--leader-priority=10")
	add(day.Backup, true, "--backup-to="+p.archive)
	add(day.Limits, true, "--limits-file="+limitsFile)
	add(day.Scrub, true, "--scrub-interval=2s")
	return flags
}

// enableAutoJoin restarts members with --auto-join. With this flag, they would found no cluster with members of etcd.
func (p *play) enableAutoJoin() {
	for _, m := range p.machines {
		if m.isOurs() {
			release := m.halt(syscall.SIGTERM)
			m.Flags = append(m.Flags, "--auto-join")
			release()
			prepare("the restart with --auto-join", p.isWhole)
		}
	}
}

// issueCertificates returns the flags for TLS. Members show certificates to each other, and clients show none.
func (p *play) issueCertificates() []string {
	if !p.day.Has(day.TLS) {
		return nil
	}
	outlastJumps := func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-5, 0, 0), time.Now().AddDate(5, 0, 0)
	}
	authority, err := pki.NewWith(p.newDirectory("pki"), outlastJumps)
	must("the authority", err)
	pair, err := authority.Issue("member", outlastJumps)
	must("the certificate", err)
	p.authority = authority.CA()
	p.clientTLS, err = authority.Client(nil)
	must("the clients' TLS", err)
	return []string{
		"--cert-file=" + pair.Cert, "--key-file=" + pair.Key, "--peer-cert-file=" + pair.Cert, "--peer-key-file=" + pair.Key,
		"--peer-trusted-ca-file=" + p.authority, "--peer-client-cert-auth",
	}
}

func (p *play) enableUsers() {
	admin := p.machines[0].admin
	prepare("the role of clients", func(ctx context.Context) error {
		_, _ = admin.RoleAdd(ctx, "clients") // An earlier attempt may have added it. Otherwise the next call fails too.
		_, err := admin.RoleGrantPermission(ctx, "clients", "/", "0", clientv3.PermissionType(clientv3.PermReadWrite))
		return err
	})
	p.addUser("root", "root")
	prepare("access control", func(ctx context.Context) error {
		_, err := admin.AuthEnable(ctx)
		if errors.Is(err, rpctypes.ErrUserEmpty) {
			return nil
		}
		return err
	})
	for _, m := range p.machines {
		m.admin = p.connect(p.newLine(day.Fast), "root", m.Client)
	}
}

func (p *play) addUser(name, role string) {
	admin := p.machines[0].admin
	prepare("the user "+name, func(ctx context.Context) error {
		_, _ = admin.UserAdd(ctx, name, password) // As for the role.
		_, err := admin.UserGrantRole(ctx, name, role)
		return err
	})
}

// setDelays gives all links and disks the same delays.
func (p *play) setDelays(roundTrip, sync time.Duration) {
	for _, link := range p.links {
		link.SetRoundTrip(roundTrip)
	}
	for _, m := range p.machines {
		m.volume.delay.Store(int64(sync))
	}
}

// route returns the link of a connection to a member's peer port.
func (p *play) route(accepted net.Conn, to *machine) *relay.Link {
	var pids []int
	for _, m := range p.machines {
		pids = append(pids, int(m.pid.Load()))
	}
	sender, err := relay.Sender(accepted, pids)
	must("the sender of a connection", err)
	if sender < 0 {
		// The sender has given up, or is no member.
		accepted.Close()
		return &relay.Link{}
	}
	if from := p.machines[sender]; from != to && to != p.standby {
		return p.links[min(from.Name, to.Name)+max(from.Name, to.Name)]
	}
	return &relay.Link{}
}

func (c *cluster) machine(name string) *machine {
	if name == day.StandbyName {
		return c.standby
	}
	return c.machines[name[0]-'a']
}

// endpoints returns the client URL of a member, or without a name those of all.
func (c *cluster) endpoints(name string) (urls []string) {
	for _, m := range c.machines {
		if name == "" || name == m.Name {
			urls = append(urls, m.Client)
		}
	}
	return urls
}

func (c *cluster) newDirectory(name string) string {
	dir, err := os.MkdirTemp(c.scratch, name)
	must("a directory", err)
	return dir
}

// lead moves the leadership to a member, so that both twins begin alike.
func (c *cluster) lead(target *machine) {
	prepare("the first leader", func(ctx context.Context) error {
		status, err := target.admin.Status(ctx, target.Client)
		if err != nil || status.Leader == status.Header.MemberId {
			return err
		}
		for _, m := range c.machines {
			if _, err = m.admin.MoveLeader(ctx, status.Header.MemberId); err == nil {
				break
			}
		}
		return err
	})
}

// serves returns an error unless the member answers a linearizable read.
func (m *machine) serves(ctx context.Context) error {
	if _, err := m.admin.Get(ctx, "/serves"); err != nil {
		return fmt.Errorf("%s does not serve: %w", m.Name, err)
	}
	return nil
}

// isWhole returns an error unless all members serve. Learners do not serve linearizable reads.
func (c *cluster) isWhole(ctx context.Context) error {
	return c.each(func(m *machine) error { return m.serves(ctx) })
}

// awaitWhole waits until all members serve.
func (c *cluster) awaitWhole(ctx context.Context) error {
	return c.each(func(m *machine) error { return awaitServing(ctx, m) })
}

// awaitServing waits until a member serves. It gives up early if the member ends at each start.
func awaitServing(ctx context.Context, m *machine) error {
	const hopeless = 4
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	before := m.failedStarts.Load()
	return insist(ctx, func(ctx context.Context) error {
		err := m.serves(ctx)
		if m.failedStarts.Load() >= before+hopeless && !m.volume.full() {
			giveUp()
		}
		return err
	})
}

// each makes a call for all members at the same time.
func (c *cluster) each(call func(*machine) error) error {
	errs := make([]error, len(c.machines))
	together(len(c.machines), func(i int) { errs[i] = call(c.machines[i]) })
	return errors.Join(errs...)
}
