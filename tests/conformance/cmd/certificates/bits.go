package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"

	"stanchion.invalid/conformance/internal/harness"
)

// certificatesWithBits is the number of certificates whose bits are inverted.
const certificatesWithBits = 100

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
		t.host, t.isDamaged = "", true
		for bit := range len(original) * 8 {
			der := bytes.Clone(original)
			der[bit/8] ^= 1 << (bit % 8)
			t.bundle, t.chain = [][]byte{der}, [][]byte{der}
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
