package main

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/big"
	"math/rand/v2"
	"time"
)

// Types of names in subjectAltName and nameConstraints.
const (
	email = 1
	dns   = 2
	uri   = 6
	ip    = 7
)

var now = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)

// plan describes a certificate before it is signed.
type plan struct {
	body
	key    key
	signer key
	scheme scheme
	// The extensions; nil or negative values are absent.
	authority           *bool
	pathLen             int
	usage               []int
	purposes            []asn1.ObjectIdentifier
	names               []asn1.RawValue
	permitted, excluded []subtree
	policies            []asn1.ObjectIdentifier
	mappings            []mapping
	requireExplicit     int
	inhibitMapping      int
	inhibitAny          int
	hasKeyIDs           bool
	more                []pkix.Extension
	isDamaged           bool
}

type (
	subtree struct{ Base asn1.RawValue }
	mapping struct{ Above, Below asn1.ObjectIdentifier }
)

var (
	anyPurpose = asn1.ObjectIdentifier{2, 5, 29, 37, 0}
	forServers = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 1}
	forClients = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 2}
	forCode    = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 3}
	anyPolicy  = asn1.ObjectIdentifier{2, 5, 29, 32, 0}
)

func policy(n int) asn1.ObjectIdentifier { return asn1.ObjectIdentifier{1, 2, 3, n} }

func general(kind int, value string) asn1.RawValue {
	return asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: kind, Bytes: []byte(value)}
}

func extension(id int, critical bool, value any) pkix.Extension {
	return pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, id}, Critical: critical, Value: must(value)}
}

func pick[T any](random *rand.Rand, all ...T) T { return all[random.IntN(len(all))] }

// generate returns a chain of a root, up to three intermediate authorities and a leaf, with up to four faults.
func generate(random *rand.Rand, keys []key) (*test, error) {
	t := &test{role: pick(random, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth), now: now}
	if t.role == x509.ExtKeyUsageServerAuth && random.IntN(4) > 0 {
		t.host = "a.example.com"
	}
	// The first plan is that of the root.
	plans := make([]*plan, 2+pick(random, 0, 0, 1, 1, 2, 3))
	for i := range plans {
		k := pick(random, keys...)
		plans[i] = usual(random, k, i, i == len(plans)-1)
	}
	if random.IntN(6) == 0 {
		t.faults = append(t.faults, "policies everywhere")
		policyChain(random, plans)
	}
	for range pick(random, 0, 1, 1, 1, 2, 2, 3, 4) {
		place := random.IntN(len(plans))
		fault := pick(random, faults...)
		fault.apply(random, plans[place], place, t)
		t.faults = append(t.faults, fmt.Sprintf("%s (%d of %d)", fault.name, place+1, len(plans)))
	}
	if err := t.issue(random, plans); err != nil {
		return nil, err
	}
	return t, t.arrange(random, plans, keys)
}

// issue signs the certificates. The first one is trusted, and the others are shown.
func (t *test) issue(random *rand.Rand, plans []*plan) error {
	made := make([][]byte, len(plans))
	for i, p := range plans {
		above := plans[max(0, i-1)]
		if p.signer.signer == nil {
			p.signer = above.key
		}
		if p.Issuer.FullBytes == nil {
			p.Issuer = above.Subject
		}
		der, err := p.make(random, above)
		if err != nil {
			return err
		}
		made[i] = der
	}
	t.bundle, t.chain = made[:1], nil
	for i := len(made) - 1; i > 0; i-- {
		t.chain = append(t.chain, made[i])
	}
	return nil
}

// usual returns the plan of a valid certificate.
func usual(random *rand.Rand, k key, place int, isLeaf bool) *plan {
	p := &plan{
		key: k, pathLen: -1, requireExplicit: -1, inhibitMapping: -1, inhibitAny: -1, hasKeyIDs: random.IntN(2) == 0,
		body: body{
			Version: 2, Serial: big.NewInt(random.Int64N(1 << 40)),
			Validity: validity{now.AddDate(-1, 0, 0), now.AddDate(1, 0, 0)},
			Subject:  name(fmt.Sprintf("certificate %d", place), 12),
		},
	}
	if isLeaf {
		p.names = []asn1.RawValue{general(dns, "a.example.com"), general(ip, "\x0a\x00\x00\x01")}
		p.purposes = []asn1.ObjectIdentifier{forServers, forClients}
		return p
	}
	yes := true
	p.authority, p.usage = &yes, []int{5, 6}
	return p
}

// make signs the certificate.
func (p *plan) make(random *rand.Rand, above *plan) ([]byte, error) {
	with := pick(random, p.signer.schemes[:max(1, len(p.signer.schemes)-1)]...)
	for _, scheme := range p.signer.schemes {
		if scheme.name == p.scheme.name {
			with = scheme
		}
	}
	p.body.Extensions = p.extensions(above)
	var err error
	if p.PublicKey, err = publicKey(p.key); err != nil {
		return nil, err
	}
	der, err := sign(p.body, p.signer, with)
	if err == nil && p.isDamaged {
		der[random.IntN(len(der))] ^= 1 << random.IntN(8)
	}
	return der, err
}

func (p *plan) extensions(above *plan) (all []pkix.Extension) {
	add := func(id int, critical bool, value any) { all = append(all, extension(id, critical, value)) }
	if p.authority != nil {
		add(19, true, struct {
			IsCA    bool `asn1:"optional"`
			PathLen int  `asn1:"optional,default:-1"`
		}{*p.authority, p.pathLen})
	}
	if p.usage != nil {
		bits := asn1.BitString{Bytes: make([]byte, 2), BitLength: 9}
		for _, bit := range p.usage {
			bits.Bytes[bit/8] |= 0x80 >> (bit % 8)
		}
		add(15, true, bits)
	}
	if p.purposes != nil {
		add(37, false, p.purposes)
	}
	if p.names != nil {
		add(17, false, p.names)
	}
	if p.permitted != nil || p.excluded != nil {
		add(30, true, struct {
			Permitted []subtree `asn1:"optional,omitempty,tag:0"`
			Excluded  []subtree `asn1:"optional,omitempty,tag:1"`
		}{p.permitted, p.excluded})
	}
	if p.policies != nil {
		list := make([]struct{ ID asn1.ObjectIdentifier }, len(p.policies))
		for i := range list {
			list[i].ID = p.policies[i]
		}
		add(32, len(list)%2 == 0, list)
	}
	if p.mappings != nil {
		add(33, true, p.mappings)
	}
	if p.requireExplicit >= 0 || p.inhibitMapping >= 0 {
		add(36, true, struct {
			Explicit int `asn1:"optional,tag:0,default:-1"`
			Mapping  int `asn1:"optional,tag:1,default:-1"`
		}{p.requireExplicit, p.inhibitMapping})
	}
	if p.inhibitAny >= 0 {
		add(54, true, p.inhibitAny)
	}
	if p.hasKeyIDs {
		add(14, false, p.Subject.FullBytes)
		add(35, false, struct {
			ID []byte `asn1:"optional,tag:0"`
		}{above.Subject.FullBytes})
	}
	return append(all, p.more...)
}
