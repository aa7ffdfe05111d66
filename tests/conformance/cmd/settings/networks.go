package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

func networks(j *harness.Judge) error {
	hosts := "127.0.0.1 localhost\n"
	for at := range 3 {
		hosts += fmt.Sprintf("2001:db8::%[1]d m%[1]d.test\n192.0.2.%[1]d m%[1]d.test\n", at+1)
		if err := commands(fmt.Sprintf("ip address add 192.0.2.%[1]d/32 dev lo && ip address add 2001:db8::%[1]d/128 dev lo nodad", at+1)); err != nil {
			return err
		}
	}
	// A lookup without an answer takes a minute.
	for path, text := range map[string]string{
		"/etc/hosts": hosts, "/etc/host.conf": "multi on\n", "/etc/nsswitch.conf": "hosts: files dns\n",
		"/etc/resolv.conf": "nameserver 127.0.0.1\noptions timeout:30 attempts:2\n",
	} {
		own := j.Temp(filepath.Base(path))
		if err := errors.Join(os.WriteFile(own, []byte(text), 0o644), commands("mount --bind "+own+" "+path)); err != nil {
			return err
		}
	}
	j.Check(zones(j), "members of Stanchion and etcd form a cluster with TLS on link-local addresses with zones")
	j.Check(droppedIPv6(j), "members, ctl and the gateway use the IPv4 address of a name if IPv6 is dropped, and a member joins by its address")
	for what, flags := range map[string][]string{
		"a peer":       {"--initial-cluster=m={peer},other=http://silent.test:1"},
		"itself":       {"--initial-cluster=m=http://silent.test:1", "--initial-advertise-peer-urls=http://127.0.0.1:1"},
		"SRV records":  {"--discovery-srv=silent.test"},
		"its registry": {"--discovery-endpoints=silent.test:1", "--discovery-token=t"},
	} {
		j.Check(silentDNS(j.Temp(what), flags), "SIGTERM ends a member that waits for the DNS server's answer about %s", what)
	}
	return nil
}

func zones(j *harness.Judge) error {
	err := commands("ip link add Wire0 type veth peer name wire1 && ip link set Wire0 up && ip link set wire1 up",
		"for n in 1 2 3; do ip address add fe80::$n/64 dev Wire0 nodad; done")
	if err != nil {
		return err
	}
	url := func(at, port int) string { return fmt.Sprintf("https://[fe80::%d%%25Wire0]:%d", at+1, port) }
	members, kill, err := cluster(j.Temp("zones"), []string{harness.Ours, harness.Ours, "3.7"}, url, "--peer-auto-tls")
	defer kill()
	if err != nil {
		return err
	}
	return ctl(fmt.Sprintf("http://[fe80::1%%25Wire0]:%d", members[0].client), "put", "key", "value")
}

func droppedIPv6(j *harness.Judge) error {
	if err := commands("nft 'add table ip6 wall; add chain ip6 wall in { type filter hook input priority 0; policy drop; }'"); err != nil {
		return err
	}
	url := func(at, port int) string { return fmt.Sprintf("http://m%d.test:%d", at+1, port) }
	members, kill, err := cluster(j.Temp("dual"), []string{harness.Ours, harness.Ours}, url, "--strict-reconfig-check=false")
	defer kill()
	if err != nil {
		return err
	}
	first := url(0, members[0].client)
	m, err := newMember(j.Temp("dual", "joined"))
	if err != nil {
		return err
	}
	gateway, err := launch(j.Temp("dual", "gateway"), nil, harness.Binary(), "gateway", "start", "--endpoints="+first,
		fmt.Sprintf("--listen-addr=127.0.0.1:%d", members[0].spare))
	if err != nil {
		return err
	}
	defer gateway.kill()
	if err := errors.Join(gateway.awaitPage(local(members[0].spare)+"/health"), ctl(first, "member", "add", "m", "--peer-urls="+url(2, m.peer))); err != nil {
		return err
	}
	own := fmt.Sprintf("http://192.0.2.3:%d", m.peer)
	joined, err := m.start(harness.Ours, nil, "--initial-cluster-state=existing", "--listen-peer-urls="+own, "--initial-advertise-peer-urls="+own,
		fmt.Sprintf("--initial-cluster=m0=%s,m1=%s,m=%s", url(0, members[0].peer), url(1, members[1].peer), own))
	if err == nil {
		joined.kill()
	}
	return err
}

func ctl(endpoint string, args ...string) error {
	_, err := harness.Output(nil, harness.Binary(), append([]string{"ctl", "--dial-timeout=30s", "--command-timeout=30s", "--endpoints=" + endpoint}, args...)...)
	return err
}

// silentDNS stops a member after the DNS server has received a question of it.
func silentDNS(dir string, flags []string) error {
	server, err := net.ListenPacket("udp", "127.0.0.1:53")
	if err != nil {
		return err
	}
	defer server.Close()
	m, err := newMember(dir)
	if err != nil {
		return err
	}
	p, err := launch(dir, nil, m.command(harness.Ours, strings.Fields(placeholders(m, nil).Replace(strings.Join(flags, " ")))...)...)
	if err != nil {
		return err
	}
	asked := p.await(func() bool {
		_ = server.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		_, _, err := server.ReadFrom(make([]byte, 512))
		return err == nil
	})
	return errors.Join(asked, p.stop(25*time.Second))
}
