package main

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

// caller is a client that should be refused or accepted.
type caller struct {
	who    string
	config *tls.Config
	// logged is the expected log line; empty if the client is accepted.
	logged string
	// ours is the alert of Stanchion's TLS library, if it differs from Go's.
	ours string
}

func callers(a, other *pki.Authority, crl string) ([]caller, error) {
	var failure error
	with := func(issuer *pki.Authority, name string, change func(*x509.Certificate)) *tls.Config {
		pair, err := issuer.Issue(name, change)
		if err == nil && name == "revoked" {
			err = a.Revoke(crl, pair.Serial)
		}
		config, loadErr := a.Client(&pair)
		if failure == nil && err != nil {
			failure = err
		}
		if failure == nil {
			failure = loadErr
		}
		return config
	}
	nobody, err := a.Client(nil)
	if err != nil {
		return nil, err
	}
	good := with(a, "good", nil)
	old := good.Clone()
	old.MaxVersion = tls.VersionTLS11
	old.MinVersion = tls.VersionTLS10
	all := append(unusual(a, with), []caller{
		{who: "a client with a certificate", config: good},
		{who: "a client without a certificate", config: nobody, logged: "tls: client didn't provide a certificate"},
		{
			who: "a client of another authority", config: with(other, "stranger", nil),
			logged: "certificate signed by unknown authority",
		},
		{
			who:    "a client whose certificate has expired",
			config: with(a, "expired", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }),
			logged: "certificate has expired or is not yet valid",
		},
		{
			who: "a client with the certificate of a server",
			config: with(a, "server-only", func(c *x509.Certificate) {
				c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
			}),
			logged: "certificate specifies an incompatible key usage",
		},
		{who: "a client whose certificate is revoked", config: with(a, "revoked", nil), logged: "revoked"},
		{
			who: "a client of TLS 1.1", config: old, logged: "client offered only unsupported versions",
			ours: "handshake failure",
		},
	}...)
	for _, unfit := range []struct {
		who, logged string
		change      func(*x509.Certificate)
	}{
		{
			"a client whose certificate another client has signed", "certificate signed by unknown authority",
			func(c *x509.Certificate) { c.IsCA, c.KeyUsage = false, x509.KeyUsageDigitalSignature },
		},
		{
			"a client of an authority that may only sign lists", "certificate signed by unknown authority",
			func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageCRLSign },
		},
		{
			"a client of an expired authority", "certificate has expired or is not yet valid",
			func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) },
		},
	} {
		issuer, err := a.Below(strings.ReplaceAll(unfit.who, " ", "-"), unfit.change)
		if err != nil {
			return nil, err
		}
		if err := a.Trust(issuer); err != nil {
			return nil, err
		}
		all = append(all, caller{who: unfit.who, config: with(issuer, "root", nil), logged: unfit.logged})
	}
	return all, failure
}

// unusual returns clients with valid certificates that other TLS libraries refuse.
func unusual(
	a *pki.Authority, with func(*pki.Authority, string, func(*x509.Certificate)) *tls.Config,
) (all []caller) {
	for _, one := range []struct {
		name   string
		change func(*x509.Certificate)
	}{
		{"that may sign others", func(c *x509.Certificate) { c.BasicConstraintsValid, c.IsCA = true, true }},
		{"for any purpose", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny} }},
		{"signed with SHA-512", func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA512 }},
		{"with a long serial number", func(c *x509.Certificate) { c.SerialNumber = new(big.Int).Lsh(big.NewInt(1), 238) }},
		{"with a critical policy", func(c *x509.Certificate) {
			value := []byte{0x30, 6, 0x30, 4, 6, 2, 0x2a, 3}
			c.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 32}, Critical: true, Value: value}}
		}},
	} {
		config := with(a, strings.ReplaceAll(one.name, " ", "-"), one.change)
		all = append(all, caller{who: "a client with a certificate " + one.name, config: config})
	}
	return all
}

// refusal returns the server's alert, or the end of the connection, for a client that only reads. A client
// that sends a request may lose the alert, because the server closes a connection with unread data.
func refusal(url string, config *tls.Config) string {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: harness.Patience}, "tcp", strings.TrimPrefix(url, "https://"), config)
	if err != nil {
		return err.Error()
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(harness.Patience)); err != nil {
		return err.Error()
	}
	if _, err = conn.Read(make([]byte, 1)); err == nil {
		return "it is answered"
	}
	return err.Error()
}

// status requests the health of a server. It returns an error if the server refuses the connection.
func status(url string, config *tls.Config) (int, error) {
	client := http.Client{Timeout: harness.Patience, Transport: &http.Transport{TLSClientConfig: config.Clone()}}
	defer client.CloseIdleConnections()
	answer, err := client.Get(url + "/health")
	if err != nil {
		return 0, err
	}
	return answer.StatusCode, answer.Body.Close()
}

// refusals connects the same clients to etcd 3.7 and to Stanchion.
func refusals(j *harness.Judge) error {
	a, err := pki.New(j.Temp("refusals-ca"))
	if err != nil {
		return err
	}
	other, err := pki.New(j.Temp("other-ca"))
	if err != nil {
		return err
	}
	crl := j.Temp("list.crl")
	all, err := callers(a, other, crl)
	if err != nil {
		return err
	}
	var servers []*members.Member
	for _, release := range []string{"3.7", harness.Ours} {
		m, err := members.New(j.Temp(), "refusals-"+release, release)
		if err != nil {
			return err
		}
		if _, err := secure(a, m); err != nil {
			return err
		}
		m.Flags = append(m.Flags, "--client-crl-file="+crl)
		if err := m.Start(m.Name+"="+m.Peer, "new"); err != nil {
			return err
		}
		defer m.Kill()
		if err := m.AwaitReady(); err != nil {
			return err
		}
		servers = append(servers, m)
	}
	for _, caller := range all {
		if caller.logged == "" {
			for _, m := range servers {
				code, err := status(m.Client, caller.config)
				if err == nil && code != http.StatusOK {
					err = fmt.Errorf("status %d", code)
				}
				j.Check(err, "%s serves %s", m, caller.who)
			}
			continue
		}
		theirs, ours := refusal(servers[0].Client, caller.config), refusal(servers[1].Client, caller.config)
		var differs error
		if caller.ours != "" {
			theirs = "remote error: tls: " + caller.ours
		}
		if theirs != ours {
			differs = fmt.Errorf("%q is expected, ours answers %q", theirs, ours)
		}
		j.Check(differs, "%s is answered: %s", caller.who, ours)
		for _, m := range servers {
			j.Check(logged(m, caller.logged), "%s logs %s", m, caller.who)
		}
	}
	return nil
}

// logged waits for a log line about a rejected connection.
func logged(m *members.Member, reason string) error {
	return members.Retry(harness.Patience, func() error {
		log, err := os.ReadFile(m.Dir + ".log")
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "rejected connection on client endpoint") && strings.Contains(line, reason) {
				return nil
			}
		}
		return fmt.Errorf("no line says %q", reason)
	})
}
