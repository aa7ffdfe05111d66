package main

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/rand/v2"

	"stanchion.invalid/conformance/internal/harness"
)

// certificatesWithBits is the number of certificates whose bits are inverted.
const certificatesWithBits = 100

// oneInvertedBit returns a certificate with one inverted bit. It is trusted itself, so no signature hides the change.
func oneInvertedBit(random *rand.Rand, keys []key) (*test, error) {
	der, err := trustedItself(random, keys)
	if err != nil {
		return nil, err
	}
	// The signature at the end does not matter here.
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	bit := random.IntN(len(parsed.RawTBSCertificate) * 8)
	return withInvertedBit(der, bit), nil
}

// trustedItself returns a valid certificate with all extensions that Go reads.
func trustedItself(random *rand.Rand, keys []key) ([]byte, error) {
	p := usual(random, pick(random, keys...), 0, true)
	p.signer, p.Issuer = p.key, p.Subject
	address := general(uri, "https://u@a.example.com:1/%41#b")
	p.names = append(p.names, address, general(uri, "a://[::1]:1"), general(email, "a@example.com"))
	p.excluded = []subtree{{general(dns, ".a")}, {general(uri, "a.0.0.1")}, {general(email, "a@b")}, {network("10.0.0.0/8")}}
	p.policies, p.mappings = []asn1.ObjectIdentifier{policy(1)}, []mapping{{policy(1), policy(2)}}
	p.requireExplicit, p.inhibitAny, p.usage = 2, 1, []int{0}
	p.more = addressExtensions(address)
	return p.make(random, p)
}

// addressExtensions returns the extensions that say where revocation lists and the authority are published.
func addressExtensions(address asn1.RawValue) []pkix.Extension {
	field := func(inner asn1.RawValue) asn1.RawValue {
		return asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Bytes: must(inner)}
	}
	access := []struct {
		Method   asn1.ObjectIdentifier
		Location asn1.RawValue
	}{{asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 2}, address}}
	return []pkix.Extension{
		extension(31, false, [][]asn1.RawValue{{field(field(address))}}),
		{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 1}, Value: must(access)},
	}
}

func withInvertedBit(original []byte, bit int) *test {
	der := bytes.Clone(original)
	der[bit/8] ^= 1 << (bit % 8)
	return &test{
		role: x509.ExtKeyUsageClientAuth, now: now, bundle: [][]byte{der}, chain: [][]byte{der}, isDamaged: true,
		faults: []string{fmt.Sprintf("bit %d of byte %d", bit%8, bit/8)},
	}
}

// invertBits compares the decoders: it inverts each bit of a certificate that is trusted itself, so no signature hides the change.
func invertBits(j *harness.Judge, ours *program, keys []key) error {
	dir, compared, reported := j.Temp("bits"), 0, map[string]bool{}
	for n := range harness.Share(certificatesWithBits) {
		random := rand.New(rand.NewPCG(harness.Seed(), uint64(n)))
		t, err := generate(random, keys)
		if err != nil {
			return fmt.Errorf("case %d: %w", n, err)
		}
		original := pick(random, append(t.chain, t.bundle...)...)
		if n%2 == 0 {
			if original, err = trustedItself(random, keys); err != nil {
				return fmt.Errorf("case %d: %w", n, err)
			}
		}
		for bit := range len(original) * 8 {
			t := withInvertedBit(original, bit)
			der := t.chain[0]
			theirs := t.verify()
			answer, err := ours.verify(t, dir)
			if err != nil {
				return err
			}
			compared++
			if t.agrees(theirs, answer) {
				continue
			}
			// One example of each difference is enough.
			if difference := fmt.Errorf("Go says %v, Stanchion says %s", theirs, answer); !reported[difference.Error()] {
				reported[difference.Error()] = true
				near := der[max(0, bit/8-8):min(len(der), bit/8+9)]
				j.Check(difference, "case %d of seed %d: bit %d of byte %d, in %x", n, harness.Seed(), bit%8, bit/8, near)
			}
		}
	}
	j.Check(nil, "%d changed certificates are compared", compared)
	return nil
}
