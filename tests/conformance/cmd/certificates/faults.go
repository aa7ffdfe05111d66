package main

import (
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"math/rand/v2"
	"time"
)

// fault changes a usual certificate. Many of these changes are harmless.
type fault struct {
	name  string
	apply func(random *rand.Rand, p *plan, place int, t *test)
}

var faults = []fault{
	{"expired", func(_ *rand.Rand, p *plan, _ int, _ *test) { p.Validity.NotAfter = now.Add(-time.Second) }},
	{"not yet valid", func(_ *rand.Rand, p *plan, _ int, _ *test) { p.Validity.NotBefore = now.Add(time.Second) }},
	{"valid now only", func(_ *rand.Rand, p *plan, _ int, _ *test) { p.Validity = validity{now, now} }},
	{"valid for very long", func(_ *rand.Rand, p *plan, _ int, _ *test) {
		p.Validity = validity{time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
	}},
	{"other authority flag", func(random *rand.Rand, p *plan, _ int, _ *test) {
		yes, no := true, false
		p.authority = pick(random, &yes, &no, nil)
	}},
	{"path length", func(random *rand.Rand, p *plan, _ int, _ *test) {
		if p.authority != nil {
			p.pathLen = random.IntN(4)
		}
	}},
	{"other key usage", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.usage = pick(random, nil, []int{}, []int{0}, []int{5}, []int{6}, []int{0, 2, 5}, []int{8})
	}},
	{"other purposes", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.purposes = pick(random, nil, []asn1.ObjectIdentifier{}, []asn1.ObjectIdentifier{anyPurpose},
			[]asn1.ObjectIdentifier{forServers}, []asn1.ObjectIdentifier{forClients}, []asn1.ObjectIdentifier{forCode},
			[]asn1.ObjectIdentifier{forCode, anyPurpose}, []asn1.ObjectIdentifier{forClients, forServers})
	}},
	{"purposes for one role", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.purposes = []asn1.ObjectIdentifier{pick(random, forServers, forClients)}
	}},
	{"other version", func(random *rand.Rand, p *plan, _ int, _ *test) { p.Version = pick(random, 0, 0, 0, 1, 3) }},
	{"other serial number", func(random *rand.Rand, p *plan, _ int, _ *test) {
		long := new(big.Int).Lsh(big.NewInt(1), uint(random.IntN(400)))
		p.Serial = pick(random, long, big.NewInt(0), big.NewInt(-1), big.NewInt(128))
	}},
	{"other signature algorithm", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.scheme = pick(random, append(append([]scheme(nil), ofRSA...), ofECDSA...)...)
	}},
	{"signed by another key", func(random *rand.Rand, p *plan, _ int, _ *test) { p.signer = p.key }},
	{"damaged", func(_ *rand.Rand, p *plan, _ int, t *test) { p.isDamaged, t.isDamaged = true, true }},
	{"other issuer", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.Issuer = name(pick(random, "certificate 0", "certificate 1", "nobody"), pick(random, 12, 19))
	}},
	{"other subject", func(random *rand.Rand, p *plan, _ int, _ *test) {
		common := []asn1.RawValue{
			name("M\xfcller", 20), name("M\xfcller", 12), name("a@b", 19), name("\x00M\x00\xfc", 30), name("a", 22),
			name("1 2", 18), name("a.example.com", 12), name("", 12), name("certificate 0", 12), {FullBytes: []byte{0x30, 0}},
		}
		p.Subject = pick(random, common...)
	}},
	{"unknown extension", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.more = append(p.more, pkix.Extension{
			Id:       pick(random, asn1.ObjectIdentifier{1, 2, 3, 4}, asn1.ObjectIdentifier{2, 5, 29, 99}),
			Critical: random.IntN(2) == 0, Value: []byte{5, 0},
		})
	}},
	{"extension twice", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.more = append(p.more, extension(37, false, []asn1.ObjectIdentifier{anyPurpose}))
	}},
	{"critical key identifier", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.hasKeyIDs = false
		p.more = append(p.more, extension(pick(random, 14, 35), true, []byte("id")))
	}},
	{"misleading key identifiers", func(_ *rand.Rand, p *plan, _ int, _ *test) {
		p.hasKeyIDs = false
		p.more = append(p.more, extension(14, false, []byte("id")))
	}},
	{"malformed extension", func(random *rand.Rand, p *plan, _ int, _ *test) {
		id := pick(random, 15, 17, 19, 30, 32, 33, 36, 37, 54)
		p.authority, p.usage, p.purposes, p.names, p.hasKeyIDs = nil, nil, nil, nil, false
		p.more = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, id}, Value: pick(random, []byte{}, []byte{5, 0}, []byte{0x30, 9})}}
	}},
	{"other names", func(random *rand.Rand, p *plan, _ int, _ *test) {
		all := []asn1.RawValue{
			general(dns, "a.example.com"), general(dns, "*.example.com"), general(dns, "*"), general(dns, "A.EXAMPLE.com"),
			general(dns, "example.com"), general(dns, "a.example.com."), general(dns, ".example.com"), general(dns, "a_b"),
			general(dns, ""), general(ip, "\x0a\x00\x00\x01"), general(ip, "\x0a\x00\x00"), general(ip, "\x0a\x00\x00\x02"),
			general(ip, "\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01"), general(email, "a@example.com"),
			general(email, "a@B.example.com"), general(email, "nobody"), general(uri, "spiffe://example.com/a"),
			general(uri, "urn:uuid:1"), general(uri, "https://10.0.0.1/"), general(uri, "https://b.example.com:99/x"),
			general(uri, "https://a b/"), general(uri, "urn:a\nb"), general(8, "\x2a\x03"), general(dns, "M\xfcller"),
		}
		p.names = nil
		for range random.IntN(4) {
			p.names = append(p.names, pick(random, all...))
		}
	}},
	{"no names", func(_ *rand.Rand, p *plan, _ int, _ *test) { p.names = nil }},
	{"other host", func(random *rand.Rand, _ *plan, _ int, t *test) {
		if t.host != "" {
			t.host = pick(random, "b.example.com", "A.example.COM", "a.example.com.", "example.com", "10.0.0.1", "10.0.0.2",
				"[10.0.0.1]", "::ffff:10.0.0.1", "::1", "x.a.example.com", "*.example.com", "a_b", "certificate", ".", "a@b")
		}
	}},
	{"name constraints", func(random *rand.Rand, p *plan, _ int, _ *test) {
		all := []asn1.RawValue{
			general(dns, "example.com"), general(dns, ".example.com"), general(dns, "a.example.com"), general(dns, "b.example.com"),
			general(dns, ""), general(dns, "com"), general(dns, "Example.Com"), general(dns, "ample.com"), general(dns, "a..b"),
			general(ip, "\x0a\x00\x00\x00\xff\x00\x00\x00"), general(ip, "\x0b\x00\x00\x00\xff\x00\x00\x00"),
			general(ip, "\x00\x00\x00\x00\x00\x00\x00\x00"), general(ip, "\x0a\x00\x00\x00\xff\x00\xff\x00"),
			general(ip, "\x0a\x00\x00\x01\xff\xff\xff\xff"), general(ip, string(make([]byte, 32))), general(ip, "\x0a\x00\x00\x00"),
			general(email, "example.com"), general(email, "a@example.com"), general(email, ".example.com"),
			general(uri, "example.com"), general(uri, ".example.com"), general(8, "\x2a\x03"),
		}
		for range 1 + random.IntN(3) {
			if one := (subtree{pick(random, all...)}); random.IntN(3) > 0 {
				p.permitted = append(p.permitted, one)
			} else {
				p.excluded = append(p.excluded, one)
			}
		}
	}},
	{"policies", func(random *rand.Rand, p *plan, _ int, _ *test) {
		p.policies = pick(random, []asn1.ObjectIdentifier{anyPolicy}, []asn1.ObjectIdentifier{policy(1)},
			[]asn1.ObjectIdentifier{policy(1), policy(2)}, []asn1.ObjectIdentifier{policy(3), anyPolicy},
			[]asn1.ObjectIdentifier{policy(1), policy(1)})
	}},
	{"policy rules", func(random *rand.Rand, p *plan, _ int, _ *test) {
		switch random.IntN(4) {
		case 0:
			p.inhibitAny = random.IntN(3)
		case 1:
			p.inhibitMapping = random.IntN(3)
		case 2:
			p.mappings = []mapping{{policy(1), pick(random, policy(2), policy(3), anyPolicy)}}
		default:
			p.requireExplicit = random.IntN(3)
		}
	}},
}

// policyChain gives all certificates policies, because a single one rarely matters.
func policyChain(random *rand.Rand, plans []*plan) {
	for _, p := range plans {
		p.policies = pick(random, []asn1.ObjectIdentifier{anyPolicy}, []asn1.ObjectIdentifier{policy(1)},
			[]asn1.ObjectIdentifier{policy(1), policy(2)}, []asn1.ObjectIdentifier{policy(2), anyPolicy})
		if random.IntN(3) == 0 {
			p.requireExplicit = random.IntN(3)
		}
		if random.IntN(3) == 0 {
			p.mappings = []mapping{{policy(1), policy(2)}, {policy(2), policy(pick(random, 1, 3))}}
		}
		if random.IntN(4) == 0 {
			p.inhibitAny = random.IntN(2)
		}
		if random.IntN(4) == 0 {
			p.inhibitMapping = random.IntN(2)
		}
	}
}

// arrange changes which certificates are trusted and which are shown.
func (t *test) arrange(random *rand.Rand, plans []*plan, keys []key) error {
	change := func(what string) { t.faults = append(t.faults, what) }
	switch random.IntN(16) {
	case 0:
		change("the leaf is trusted")
		t.bundle = append(t.bundle, t.chain[0])
	case 1:
		change("only the leaf is trusted")
		t.bundle = [][]byte{t.chain[0]}
	case 2:
		change("the last of the chain is trusted, and not the root")
		t.bundle = [][]byte{t.chain[len(t.chain)-1]}
	case 3:
		change("the authorities are shown in another order")
		random.Shuffle(len(t.chain)-1, func(a, b int) { t.chain[a+1], t.chain[b+1] = t.chain[b+1], t.chain[a+1] })
	case 4:
		change("the last of the chain is missing")
		t.chain = t.chain[:max(1, len(t.chain)-1)]
	case 5:
		change("the root is shown, and the root")
		t.chain = append(t.chain, t.bundle[0], t.bundle[0])
	case 6, 7:
		change("other authorities have the same names")
		for _, p := range plans[:len(plans)-1] {
			other := usual(random, pick(random, keys...), 0, false)
			other.Subject, other.Issuer, other.signer = p.Subject, p.Subject, other.key
			der, err := other.make(random, other)
			if err != nil {
				return err
			}
			t.bundle = append([][]byte{der}, t.bundle...)
			t.chain = append([][]byte{t.chain[0], der}, t.chain[1:]...)
		}
	case 8:
		change("the root itself is shown")
		t.chain = t.bundle
	}
	return nil
}
