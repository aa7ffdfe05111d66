package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

const (
	writers = 1000
	changes = 10
)

// rotation changes certificates, CA bundle and revocation list while clients write. Every change must take
// effect.
func rotation(j *harness.Judge) error {
	authorities := make([]*pki.Authority, 2)
	for i := range authorities {
		var err error
		if authorities[i], err = pki.New(j.Temp(fmt.Sprintf("rotation-ca%d", i))); err != nil {
			return err
		}
	}
	a := authorities[0]
	m, err := members.New(j.Temp(), "rotation", harness.Ours)
	if err != nil {
		return err
	}
	if _, err := secure(a, m); err != nil {
		return err
	}
	crl := j.Temp("rotation.crl")
	if err := a.Revoke(crl); err != nil {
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
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var done sync.WaitGroup
	errs, counts := make([]error, writers), make([]int, writers)
	for w := range writers {
		client, err := m.Connect()
		if err != nil {
			return err
		}
		defer client.Close()
		done.Go(func() { errs[w] = write(ctx, client, fmt.Sprint(w), &counts[w]) })
	}
	bundle, err := os.ReadFile(a.CA())
	if err != nil {
		return err
	}
	for n := range changes {
		if err := change(m, authorities, crl, bundle, n); err != nil {
			return fmt.Errorf("change %d: %w", n, err)
		}
	}
	stop()
	done.Wait()
	total := 0
	for w := range writers {
		if err == nil {
			err = errs[w]
		}
		total += counts[w]
	}
	j.Check(err, "%d clients made %d writes through %d changes of certificate, bundle and list", writers, total, changes)
	return nil
}

// change installs a new certificate, adds or removes a second authority, revokes a certificate, and waits
// until all of that is effective.
func change(m *members.Member, authorities []*pki.Authority, crl string, bundle []byte, n int) error {
	a, second := authorities[0], authorities[1]
	fresh, err := a.Issue(m.Name, nil)
	if err != nil {
		return err
	}
	content := bundle
	if n%2 == 0 {
		more, err := os.ReadFile(second.CA())
		if err != nil {
			return err
		}
		content = append(append([]byte(nil), bundle...), more...)
	}
	if err := pki.Replace(a.CA(), content); err != nil {
		return err
	}
	gone, err := a.Issue("gone", nil)
	if err != nil {
		return err
	}
	if err := a.Revoke(crl, gone.Serial); err != nil {
		return err
	}
	stranger, err := second.Issue("stranger", nil)
	if err != nil {
		return err
	}
	return members.Retry(harness.Patience, func() error {
		config, err := a.Client(&gone)
		if err != nil {
			return err
		}
		address := strings.TrimPrefix(m.Client, "https://")
		serial, err := shown(address, config)
		if err != nil {
			return err
		}
		if serial != fresh.Serial.String() {
			return fmt.Errorf("the certificate has serial number %s, not %s", serial, fresh.Serial)
		}
		if code, err := status(m.Client, config); err == nil {
			return fmt.Errorf("a revoked certificate is answered with status %d", code)
		}
		if config, err = a.Client(&stranger); err != nil {
			return err
		}
		if _, err = status(m.Client, config); (err == nil) != (n%2 == 0) {
			return fmt.Errorf("a client of the second authority: %v", err)
		}
		return nil
	})
}

// shown returns the serial number of a server's certificate.
func shown(address string, config *tls.Config) (string, error) {
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: harness.Patience}, "tcp", address, config)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].SerialNumber.String(), nil
}
