package main

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
)

var (
	usualDomains = []string{"example.com", "a.example.com", "b.example.com", "A.Example.COM", "a.b.example.com", "com"}
	oddDomains   = []string{
		"", ".", "..", ".example.com", ".com", "..com", "example.com.", "a..com", "ample.com", "a-example.com", "*", "*.com",
		"*.example.com", "*a.example.com", "a*.example.com", "*.*.com", "a b.com", "a_b.com", "a\x00.com", "a%25b.com", "a%b.com",
		"a%41.com", "a@example.com", "10.0.0.1", "010.0.0.1", "::1", "[::1]", "[::1%25a]", "[10.0.0.1]", "[a]", "a]", "a\\b.com",
	}
	localParts = []string{"a", "a", "A", "a.b", "", ".a", "a..b", `"a"`, `"a b"`, `"a\"@"`, `""`, `"a`, `\a`, `a\`, "a b", "\"\t\""}
	uriBegins  = []string{"https://", "https://", "spiffe://", "//", "///", "", "urn:", "a:/", "1a://", "a/b://", "://", "a://u:p@", "a://u@v@", "a://^@", "a://%@"}
	uriEnds    = []string{"", "", "/", "/a", ":99", ":", ":x", ":1:2", "/%41", "/%4", "?%", "#a", "#%", "#\n", "/\n", "?a@b.org", "#@b.org"}
	addresses  = []string{"10.0.0.1", "10.0.0.9", "10.1.0.1", "9.0.0.1", "::ffff:10.0.0.1", "::1", "::1:0:0:1", "2001:db8::1"}
	networks   = []string{
		"10.0.0.0/8", "10.0.0.5/8", "10.0.0.0/24", "10.0.0.1/32", "10.1.0.0/16", "9.0.0.0/8", "0.0.0.0/0", "10.0.0.5/0", "::/0", "::/64",
		"::ffff:10.0.0.0/104", "::ffff:0.0.0.0/96", "::ffff:10.0.0.0/64", "2001:db8::/32", "2001:db8::9/32", "::1/128",
	}
)

// network returns a constraint for addresses. It keeps the bits outside the mask.
func network(text string) asn1.RawValue {
	prefix := netip.MustParsePrefix(text)
	mask := net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen())
	return general(ip, string(prefix.Addr().AsSlice())+string(mask))
}

func domain(random *rand.Rand) string {
	return pick(random, pick(random, usualDomains, usualDomains, oddDomains)...)
}

func oddName(random *rand.Rand, kind int) string {
	switch kind {
	case email:
		return pick(random, localParts...) + "@" + domain(random)
	case uri:
		return pick(random, uriBegins...) + domain(random) + pick(random, uriEnds...)
	case ip:
		return string(netip.MustParseAddr(pick(random, addresses...)).AsSlice())
	}
	return domain(random)
}

func oddConstraint(random *rand.Rand, kind int) asn1.RawValue {
	switch {
	case kind == ip:
		return network(pick(random, networks...))
	case kind == email && random.IntN(3) == 0:
		return general(kind, oddName(random, kind))
	}
	return general(kind, domain(random))
}

// oddNames returns a chain that is valid except for its names and constraints. These have one type, so that they meet.
func oddNames(random *rand.Rand, keys []key) (*test, error) {
	t := &test{role: x509.ExtKeyUsageClientAuth, now: now}
	// The kind of the keys does not matter here, and this one takes the least time.
	keys = slices.DeleteFunc(slices.Clone(keys), func(k key) bool { _, ok := k.signer.(ed25519.PrivateKey); return !ok })
	plans := make([]*plan, 2+random.IntN(2))
	for i := range plans {
		plans[i] = usual(random, pick(random, keys...), i, i == len(plans)-1)
	}
	kind := pick(random, dns, email, uri, uri, ip)
	// Names of an intermediate authority are checked, too.
	named, limited := plans[1+random.IntN(len(plans)-1)], plans[random.IntN(len(plans)-1)]
	name := oddName(random, kind)
	named.names = []asn1.RawValue{general(kind, name)}
	for range random.IntN(4) {
		list := pick(random, &limited.permitted, &limited.excluded)
		*list = append(*list, subtree{oddConstraint(random, kind)})
	}
	t.faults = []string{fmt.Sprintf("name %q, permitted %q, excluded %q", name, texts(limited.permitted), texts(limited.excluded))}
	isOddHost := kind == uri && (strings.Contains(name, "]") || strings.Contains(name, "/:") || strings.Contains(name, "@:"))
	t.mayBeStricter = isOddHost || len(limited.excluded) > 1 || len(limited.excluded) > 0 && kind == ip
	return t, t.issue(random, plans)
}

func texts(list []subtree) (all []string) {
	for _, one := range list {
		all = append(all, string(one.Base.Bytes))
	}
	return all
}
