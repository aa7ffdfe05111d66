package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

// initFiles gives a member and the clients of all languages the unchanged files of `stanchion init`.
func initFiles(j *harness.Judge) error {
	dir := filepath.Join(j.Temp("init"), "cluster")
	for _, args := range [][]string{{"init", "a=127.0.0.1"}, {"init", "client", "app"}} {
		if _, err := harness.Output(nil, harness.Binary(), append(args, "--dir", dir)...); err != nil {
			return err
		}
	}
	ca := filepath.Join(dir, "clients/app/ca.pem")
	client := pki.Pair{Cert: filepath.Join(dir, "clients/app/client.pem"), Key: filepath.Join(dir, "clients/app/client-key.pem")}
	own, err := tls.LoadX509KeyPair(client.Cert, client.Key)
	if err != nil {
		return err
	}
	authority, err := os.ReadFile(ca)
	if err != nil {
		return err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{own}}
	config.RootCAs.AppendCertsFromPEM(authority)

	c := &members.Cluster{Dir: j.Temp()}
	defer c.End()
	m, err := members.New(c.Dir, "a", harness.Ours)
	if err != nil {
		return err
	}
	file := func(name string) string { return filepath.Join(dir, "a", name) }
	m.Secure(config, "--cert-file="+file("server.pem"), "--key-file="+file("server-key.pem"), "--trusted-ca-file="+file("ca.pem"),
		"--client-cert-auth", "--peer-cert-file="+file("peer.pem"), "--peer-key-file="+file("peer-key.pem"),
		"--peer-trusted-ca-file="+file("peer-ca.pem"), "--peer-client-cert-auth")
	c.Append(m)
	if err := c.StartAll(); err != nil {
		return err
	}
	j.Check(m.Calmly(func(ctx context.Context, cl *clientv3.Client) error {
		_, err := cl.Put(ctx, "written-at", m.Name)
		return err
	}), "Go writes with the files of init")
	tools(j, ca, m, client)
	return nil
}
