// Tests TLS: a mixed cluster with certificates, several kinds of clients, refusals with the texts of etcd 3.7, and
// certificates that change under load. Arguments select the parts mixed, init, refusals and rotation.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

func main() {
	harness.Run("tls", func(j *harness.Judge) error {
		parts := map[string]func(*harness.Judge) error{
			"mixed": mixed, "init": initFiles, "refusals": refusals, "rotation": rotation,
		}
		for _, name := range []string{"mixed", "init", "refusals", "rotation"} {
			if len(os.Args) > 1 && !slices.Contains(os.Args[1:], name) {
				continue
			}
			if err := parts[name](j); err != nil {
				return err
			}
		}
		return nil
	})
}

// mutual returns the flags of a member that requires certificates of clients and peers.
func mutual(a *pki.Authority, own pki.Pair) []string {
	return []string{
		"--cert-file=" + own.Cert, "--key-file=" + own.Key, "--trusted-ca-file=" + a.CA(), "--client-cert-auth",
		"--peer-cert-file=" + own.Cert, "--peer-key-file=" + own.Key, "--peer-trusted-ca-file=" + a.CA(),
		"--peer-client-cert-auth",
	}
}

// secure gives a member a certificate of an authority, and returns one for its clients.
func secure(a *pki.Authority, m *members.Member) (client pki.Pair, err error) {
	own, err := a.Issue(m.Name, nil)
	if err != nil {
		return client, err
	}
	if client, err = a.Issue("client", nil); err != nil {
		return client, err
	}
	config, err := a.Client(&client)
	m.Secure(config, mutual(a, own)...)
	return client, err
}

func mixed(j *harness.Judge) error {
	a, err := pki.New(j.Temp("mixed-ca"))
	if err != nil {
		return err
	}
	c := &members.Cluster{Dir: j.Temp()}
	defer c.End()
	var client pki.Pair
	for i, release := range []string{"3.5", "3.7", harness.Ours} {
		m, err := members.New(c.Dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return err
		}
		if client, err = secure(a, m); err != nil {
			return err
		}
		c.Append(m)
	}
	j.Check(c.StartAll(), "3.5, 3.7 and ours found a cluster with mutual TLS")
	for _, m := range c.Members() {
		j.Check(c.Lead(m), "%s leads", m)
		for _, writer := range c.Members() {
			err := writer.Calmly(func(ctx context.Context, cl *clientv3.Client) error {
				_, err := cl.Put(ctx, "written-at", writer.Name)
				return err
			})
			j.Check(err, "%s takes a write while %s leads", writer, m)
		}
		j.Check(c.SameHistory(), "HashKV is the same on all")
	}
	victim := c.Members()[2]
	victim.Kill()
	if err := victim.Start(c.Initial(), "new"); err != nil {
		return err
	}
	j.Check(victim.AwaitReady(), "%s comes back", victim)
	tools(j, a.CA(), victim, client)
	return nil
}

// tools connects to Stanchion with common programs.
func tools(j *harness.Judge, ca string, m *members.Member, client pki.Pair) {
	for _, release := range []string{"3.4", "3.5", "3.7"} {
		out, err := harness.Output(nil, harness.Tool(release, "etcdctl"), "--endpoints="+m.Client, "--cacert="+ca,
			"--cert="+client.Cert, "--key="+client.Key, "endpoint", "health")
		j.Check(err, "etcdctl %s: %s", release, strings.TrimSpace(string(out)))
	}
	work, clients := filepath.Join(harness.Root(), ".work"), filepath.Join(harness.Root(), "clients")
	for _, program := range [][]string{
		{filepath.Join(work, "python/bin/python"), filepath.Join(clients, "python/tls.py")},
		{"env", "NODE_PATH=" + filepath.Join(work, "clients/node/node_modules"), "node", filepath.Join(clients, "node/tls.js")},
		{"java", "-cp", filepath.Join(work, "clients/java/target/dependency/*"), filepath.Join(clients, "java/Tls.java")},
	} {
		args := append(program[1:], strings.TrimPrefix(m.Client, "https://"), ca, client.Cert, client.Key)
		_, err := harness.Output(nil, program[0], args...)
		j.Check(err, "%s writes and reads a key", filepath.Base(program[len(program)-1]))
	}
	for _, version := range []string{"--http1.1", "--http2"} {
		ask := func(path string, more ...string) (string, error) {
			args := append([]string{
				"-sS", "--fail", version, "-w", "%{http_version}", "--cacert", ca, "--cert", client.Cert, "--key", client.Key,
			}, more...)
			out, err := harness.Output(nil, "curl", append(args, m.Client+path)...)
			return string(out), err
		}
		number := strings.TrimPrefix(version, "--http")
		out, err := ask("/health")
		if err == nil && out != `{"health":"true","reason":""}`+number {
			err = fmt.Errorf("%q", out)
		}
		j.Check(err, "curl %s asks for /health", version)
		out, err = ask("/v3/kv/range", "-d", `{"key":"d3JpdHRlbi1hdA=="}`)
		if err == nil && !strings.Contains(out, `"count":"1"`) {
			err = fmt.Errorf("%q", out)
		}
		j.Check(err, "curl %s reads a key", version)
	}
}

// write puts until it is stopped, and returns the first error.
func write(ctx context.Context, client *clientv3.Client, key string, count *int) error {
	for ; ctx.Err() == nil; *count++ {
		call, cancel := context.WithTimeout(context.Background(), harness.Patience)
		_, err := client.Put(call, key, "value")
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}
