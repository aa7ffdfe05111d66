// Compares Stanchion's verification of certificates with that of Go's crypto/x509, which etcd uses.
//
// A seed selects 2,000 chains: authorities, purposes, names, constraints, policies, keys and signatures of many forms, valid
// and invalid. Both programs must accept or refuse the same ones. `judge-certificates N` repeats only case N.
// `judge-certificates bits` inverts each bit of trusted certificates instead.
package main

import (
	"bufio"
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

const cases = 2000

// test is one question to both programs.
type test struct {
	role x509.ExtKeyUsage
	// host is the dialled name; empty for clients.
	host string
	now  time.Time
	// bundle contains the trusted certificates, and chain those that are shown.
	bundle, chain [][]byte
	// faults describes what distinguishes the chain from a usual one.
	faults []string
	// isDamaged tells whether a certificate has an inverted bit.
	isDamaged bool
}

func main() {
	harness.Run("certificates", func(j *harness.Judge) error {
		keys, err := makeKeys()
		if err != nil {
			return err
		}
		ours, err := start()
		if err != nil {
			return err
		}
		defer ours.end()
		if slices.Equal(os.Args[1:], []string{"bits"}) {
			return invertBits(j, ours, keys)
		}
		only := -1
		if len(os.Args) > 1 {
			if only, err = strconv.Atoi(os.Args[1]); err != nil {
				return err
			}
		}
		accepted, reasons := 0, map[string]int{}
		for n := range harness.Share(cases) {
			if only >= 0 && n != only {
				continue
			}
			random := rand.New(rand.NewPCG(harness.Seed(), uint64(n)))
			t, err := generate(random, keys)
			if err != nil {
				return fmt.Errorf("case %d: %w", n, err)
			}
			theirs := t.verify()
			dir := j.Temp(strconv.Itoa(n))
			answer, err := ours.verify(t, dir)
			if err != nil {
				return err
			}
			if theirs == nil {
				accepted++
			} else {
				reasons[kind(theirs)]++
			}
			if !t.agrees(theirs, answer) {
				j.Check(fmt.Errorf("Go says %v, Stanchion says %s; files in %s", theirs, answer, dir),
					"case %d of seed %d: %s", n, harness.Seed(), strings.Join(t.faults, ", "))
			} else if only < 0 {
				os.RemoveAll(dir)
			}
		}
		j.Check(nil, "%d chains are accepted by both, and %d refused", accepted, sum(reasons))
		for _, reason := range slices.Sorted(maps.Keys(reasons)) {
			j.Say("%4d %s", reasons[reason], reason)
		}
		// A generator that makes only invalid chains would compare nothing.
		if total := accepted + sum(reasons); total >= 100 && (accepted < total/5 || accepted > total*4/5) {
			return fmt.Errorf("%d of %d chains are valid", accepted, total)
		}
		return nil
	})
}

// verify returns Go's verdict, as a TLS connection has it.
func (t *test) verify() error {
	options := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: t.now, DNSName: t.host,
		KeyUsages: []x509.ExtKeyUsage{t.role},
	}
	for _, der := range t.bundle {
		certificate, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("bundle: %w", err)
		}
		options.Roots.AddCert(certificate)
	}
	var first *x509.Certificate
	for _, der := range t.chain {
		certificate, err := x509.ParseCertificate(der)
		if err != nil {
			return fmt.Errorf("chain: %w", err)
		}
		if first == nil {
			first = certificate
		} else {
			options.Intermediates.AddCert(certificate)
		}
	}
	_, err := first.Verify(options)
	return err
}

// agrees tells whether Go's verdict and Stanchion's answer are the same, apart from the known differences.
//
// Hardly any certificate has these differences, and the generator reaches them only with an inverted bit:
//   - Stanchion does not support keys on the curve P-224. Other unknown kinds of keys in a chain only matter if they are used.
//   - If an authority limits names, Stanchion refuses mail addresses with quotes or backslashes before the @.
//   - Stanchion refuses times without seconds or in another zone than UTC, and malformed values that Go skips or repairs.
//   - Stanchion does not read the addresses of revocation lists and of the authority, and only the host of a URI.
//   - Go checks that a key is a point of its curve when it reads a certificate. Stanchion notices it when the key is used:
//     the handshake, or the signature of an authority, then fails.
func (t *test) agrees(theirs error, answer string) bool {
	containsAny := func(text string, parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	switch {
	case (theirs == nil) == (answer == "accepted"):
		return true
	case theirs == nil:
		return t.isDamaged && containsAny(answer, "cannot be read: malformed", "refused: malformed", "unsupported public key")
	default:
		return t.isDamaged && containsAny(theirs.Error(), "CRL distribution point", "cannot parse URI",
			"point not on curve", "invalid uncompressed public key", "Element encoding", "element encoding")
	}
}

// kind returns an error without the details that differ between certificates.
func kind(err error) string {
	text := err.Error()
	if at := strings.LastIndex(text, "possibly because of"); at >= 0 {
		text = "unknown authority: " + text[at+len("possibly because of "):]
	}
	for _, end := range []string{" while trying", ": current time", " (possibly", "\" is", ", not ", " for \""} {
		text, _, _ = strings.Cut(text, end)
	}
	return text[:min(len(text), 100)]
}

func sum(counts map[string]int) (total int) {
	for _, count := range counts {
		total += count
	}
	return total
}

// program is Stanchion's example program, which answers one request at a time.
type program struct {
	cmd     *exec.Cmd
	in      io.WriteCloser
	answers *bufio.Reader
}

func start() (*program, error) {
	p := &program{cmd: exec.Command(harness.Example("tls-verify"))}
	p.cmd.Stderr = os.Stderr
	var err error
	if p.in, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.answers = bufio.NewReader(out)
	return p, p.cmd.Start()
}

func (p *program) end() {
	p.in.Close()
	p.cmd.Wait()
}

func (p *program) verify(t *test, dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	files := map[string][][]byte{"bundle.pem": t.bundle, "chain.pem": t.chain}
	for name, content := range files {
		var text bytes.Buffer
		for _, der := range content {
			pem.Encode(&text, &pem.Block{Type: "CERTIFICATE", Bytes: der})
		}
		if err := os.WriteFile(filepath.Join(dir, name), text.Bytes(), 0o600); err != nil {
			return "", err
		}
	}
	role, host := "server", t.host
	if t.role == x509.ExtKeyUsageClientAuth {
		role = "client"
	}
	if host == "" {
		host = "-"
	}
	request := fmt.Sprintf("%s %s %d %s %s\n", role, host, t.now.Unix(),
		filepath.Join(dir, "bundle.pem"), filepath.Join(dir, "chain.pem"))
	if _, err := io.WriteString(p.in, request); err != nil {
		return "", err
	}
	answer, err := p.answers.ReadString('\n')
	return strings.TrimSpace(answer), err
}
