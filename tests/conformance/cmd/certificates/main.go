// Compares Stanchion's verification of certificates with that of Go's crypto/x509, which etcd uses.
//
// A seed selects 2,000 chains: authorities, purposes, names, constraints, policies, keys and signatures of many forms, valid
// and invalid. Further 3,000 have odd names and constraints, and as many certificates have one inverted bit. Both programs must
// accept or refuse the same ones. `judge-certificates N` repeats only case N.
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

const cases = 8000

// generators take turns.
var generators = []func(*rand.Rand, []key) (*test, error){
	generate, oddNames, oneInvertedBit, oddNames, generate, oneInvertedBit, oddNames, oneInvertedBit,
}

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
	// mayBeStricter tells whether the chain has names for which Stanchion's check of constraints is stricter.
	mayBeStricter bool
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
		accepted, stricter, reasons := 0, 0, map[string]int{}
		for n := range harness.Share(cases) {
			if only >= 0 && n != only {
				continue
			}
			random := rand.New(rand.NewPCG(harness.Seed(), uint64(n)))
			t, err := generators[n%len(generators)](random, keys)
			if err != nil {
				return fmt.Errorf("case %d: %w", n, err)
			}
			theirs := t.verify()
			dir := j.Temp(strconv.Itoa(n))
			answer, err := ours.verify(t, dir)
			if err != nil {
				return err
			}
			switch {
			case theirs != nil:
				reasons[kind(theirs)]++
			case answer == "accepted":
				accepted++
			default:
				stricter++
			}
			if !t.agrees(theirs, answer) {
				j.Check(fmt.Errorf("Go says %v, Stanchion says %s; files in %s", theirs, answer, dir),
					"case %d of seed %d: %s", n, harness.Seed(), strings.Join(t.faults, ", "))
			} else if only < 0 {
				os.RemoveAll(dir)
			}
		}
		j.Check(nil, "%d chains are accepted by both, %d refused by both, and %d only by Stanchion", accepted, sum(reasons), stricter)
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

// agrees tells whether Go's verdict and Stanchion's answer are the same. Stanchion must never accept what Go refuses.
//
// It may refuse more in these cases, which hardly any certificate has:
//   - After an inverted bit: keys on the curve P-224 or of unknown kinds, times without seconds or in another zone than UTC, and
//     malformed values that Go skips or repairs.
//   - With odd names and constraints: names in excluded subtrees that Go's search misses, IPv4 addresses in the form of IPv6
//     within an excluded IPv4 network, and URIs whose host is empty or has a stray bracket.
func (t *test) agrees(theirs error, answer string) bool {
	containsAny := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(answer, part) })
	}
	if answer == "accepted" || theirs != nil {
		return (answer == "accepted") == (theirs == nil)
	}
	return t.isDamaged && containsAny("cannot be read: malformed", "refused: malformed", "unsupported public key") ||
		t.mayBeStricter && containsAny("is not authorized to sign for this name")
}

// kind returns an error without the details that differ between certificates.
func kind(err error) string {
	text := err.Error()
	if at := strings.LastIndex(text, "possibly because of"); at >= 0 {
		text = "unknown authority: " + text[at+len("possibly because of "):]
	}
	if !strings.HasPrefix(text, "unknown authority") {
		text, _, _ = strings.Cut(text, " \"")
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
