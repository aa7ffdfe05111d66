#!/bin/sh
# Makes the certificates of this folder with OpenSSL: keys of each kind and encoding, issued by an authority with a P-521 key.
# They are valid for a hundred years, and their keys are known to everybody. etcd-auto.* was made by etcd 3.7 itself:
#     etcd --auto-tls --self-signed-cert-validity 100
set -eu
cd "$(dirname "$0")"
rm -f ./*.pem ./*.der
days=36500

openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521 -out ca-key.pem 2>/dev/null
openssl req -x509 -new -key ca-key.pem -sha256 -subj "/CN=tests" -days $days -out ca.pem

issue() { # NAME: signs a certificate for the key NAME-key.pem
    printf 'subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\nbasicConstraints=CA:FALSE\n' >extensions
    openssl req -new -key "$1-key.pem" -subj "/CN=$1" -out request
    openssl x509 -req -in request -CA ca.pem -CAkey ca-key.pem -sha512 -days $days -extfile extensions -out "$1.pem" 2>/dev/null
    rm extensions request
}

# PKCS#1 begins with "RSA PRIVATE KEY", SEC1 with "EC PRIVATE KEY", PKCS#8 with "PRIVATE KEY".
openssl genrsa -traditional -out rsa2048-pkcs1-key.pem 2048 2>/dev/null
openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:4096 -out rsa4096-pkcs8-key.pem 2>/dev/null
for curve in P-256 P-384 P-521; do
    name=$(echo $curve | tr -d - | tr P p)
    openssl ecparam -name $curve -genkey -out "$name-sec1-key.pem" 2>/dev/null # with a block "EC PARAMETERS" before it
    openssl pkcs8 -topk8 -nocrypt -in "$name-sec1-key.pem" -out "$name-pkcs8-key.pem"
done
openssl genpkey -algorithm ED25519 -out ed25519-pkcs8-key.pem
for key in *-pkcs1-key.pem *-sec1-key.pem *-pkcs8-key.pem; do
    issue "${key%-key.pem}"
done

openssl x509 -in p256-sec1.pem -outform DER -out certificate.der
openssl pkey -in p256-sec1-key.pem -outform DER -out key.der
openssl pkey -in p256-sec1-key.pem -aes128 -passout pass:secret -out encrypted-pkcs8-key.pem
openssl rsa -in rsa2048-pkcs1-key.pem -traditional -aes128 -passout pass:secret -out encrypted-pkcs1-key.pem 2>/dev/null
rm ca-key.pem
