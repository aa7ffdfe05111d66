package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"time"
)

// key is a private key and the schemes with which it can sign. The last of several is SHA-1, which is refused.
type key struct {
	signer  crypto.Signer
	schemes []scheme
}

// scheme is a signature algorithm of certificates.
type scheme struct {
	name string
	id   asn1.ObjectIdentifier
	hash crypto.Hash
	pss  bool
}

var (
	ofRSA = []scheme{
		{"RSA with SHA-256", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 11}, crypto.SHA256, false},
		{"RSA with SHA-384", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 12}, crypto.SHA384, false},
		{"RSA with SHA-512", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 13}, crypto.SHA512, false},
		{"RSA-PSS with SHA-256", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 10}, crypto.SHA256, true},
		{"RSA-PSS with SHA-384", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 10}, crypto.SHA384, true},
		{"RSA with SHA-1", asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 5}, crypto.SHA1, false},
	}
	ofECDSA = []scheme{
		{"ECDSA with SHA-256", asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}, crypto.SHA256, false},
		{"ECDSA with SHA-384", asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 3}, crypto.SHA384, false},
		{"ECDSA with SHA-512", asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 4}, crypto.SHA512, false},
		{"ECDSA with SHA-1", asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 1}, crypto.SHA1, false},
	}
	ofEd25519 = []scheme{{"Ed25519", asn1.ObjectIdentifier{1, 3, 101, 112}, 0, false}}
)

// makeKeys returns two keys of each kind. The seed selects among them; the keys themselves are always new.
func makeKeys() ([]key, error) {
	var keys []key
	for range 2 {
		for _, curve := range []elliptic.Curve{elliptic.P256(), elliptic.P384(), elliptic.P521()} {
			secret, err := ecdsa.GenerateKey(curve, rand.Reader)
			if err != nil {
				return nil, err
			}
			keys = append(keys, key{secret, ofECDSA})
		}
		// The length 1025 has an encoded message that is one byte shorter than the key.
		for _, bits := range []int{1024, 1025, 1536, 2048} {
			secret, err := rsa.GenerateKey(rand.Reader, bits)
			if err != nil {
				return nil, err
			}
			keys = append(keys, key{secret, ofRSA})
		}
		_, secret, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key{secret, ofEd25519})
	}
	return keys, nil
}

// body is the signed part of a certificate.
type body struct {
	Version    int `asn1:"optional,explicit,default:0,tag:0"`
	Serial     *big.Int
	Algorithm  pkix.AlgorithmIdentifier
	Issuer     asn1.RawValue
	Validity   validity
	Subject    asn1.RawValue
	PublicKey  asn1.RawValue
	Extensions []pkix.Extension `asn1:"omitempty,optional,explicit,tag:3"`
}

type validity struct{ NotBefore, NotAfter time.Time }

// sign returns the certificate with this body. Go's own function only makes certificates of version 3.
func sign(b body, by key, with scheme) ([]byte, error) {
	b.Algorithm = pkix.AlgorithmIdentifier{Algorithm: with.id}
	var options crypto.SignerOpts = with.hash
	if with.pss {
		options = &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash, Hash: with.hash}
		b.Algorithm.Parameters.FullBytes = pssParameters(with.hash)
	}
	signed, err := asn1.Marshal(b)
	if err != nil {
		return nil, err
	}
	message := signed
	if with.hash != 0 {
		hash := with.hash.New()
		hash.Write(signed)
		message = hash.Sum(nil)
	}
	signature, err := by.signer.Sign(rand.Reader, message, options)
	if err != nil {
		return nil, err
	}
	return asn1.Marshal(struct {
		Body      asn1.RawValue
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}{asn1.RawValue{FullBytes: signed}, b.Algorithm, asn1.BitString{Bytes: signature, BitLength: len(signature) * 8}})
}

// pssParameters has no null values in the identifiers of the digests, like OpenSSL and unlike Go.
func pssParameters(hash crypto.Hash) []byte {
	digest := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 1}}
	if hash == crypto.SHA384 {
		digest.Algorithm = asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 2}
	}
	mask := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 8}}
	mask.Parameters.FullBytes = must(digest)
	return must(struct {
		Hash pkix.AlgorithmIdentifier `asn1:"explicit,tag:0"`
		Mask pkix.AlgorithmIdentifier `asn1:"explicit,tag:1"`
		Salt int                      `asn1:"explicit,tag:2"`
	}{digest, mask, hash.Size()})
}

// must encodes a value whose type can always be encoded.
func must(value any) []byte {
	der, err := asn1.Marshal(value)
	if err != nil {
		panic(err)
	}
	return der
}

type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

type attributeSET []attribute

// name returns an encoded name with a common name of this string type.
func name(common string, tag int) asn1.RawValue {
	value := asn1.RawValue{Tag: tag, Bytes: []byte(common)}
	name := []attributeSET{{{asn1.ObjectIdentifier{2, 5, 4, 3}, value}}}
	return asn1.RawValue{FullBytes: must(name)}
}

func publicKey(k key) (asn1.RawValue, error) {
	der, err := x509.MarshalPKIXPublicKey(k.signer.Public())
	return asn1.RawValue{FullBytes: der}, err
}
