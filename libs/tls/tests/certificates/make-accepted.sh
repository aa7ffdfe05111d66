#!/bin/sh
# Makes the folder `accepted` with OpenSSL: certificates that are unusual, and that etcd accepts. An authority with a P-384 key
# signs them with SHA-512. They are valid for a hundred years, and their keys are known to everybody.
set -eu
cd "$(dirname "$0")"
rm -rf accepted
mkdir accepted
cd accepted

openssl ecparam -name secp384r1 -genkey -noout -out ca-key.pem
openssl req -x509 -new -key ca-key.pem -sha512 -subj "/CN=unusual" -days 36500 -out ca.pem
openssl ecparam -name prime256v1 -genkey -noout -out key.pem

issue() { # NAME KEY SERIAL EXTENSIONS...: an empty list of extensions makes a certificate of version 1
    name=$1 key=$2 serial=$3
    shift 3
    printf '%s\n' "$@" >extensions
    openssl req -new -utf8 -key "$key" -subj "/CN=$name" -out request
    openssl x509 -req -in request -CA ca.pem -CAkey ca-key.pem -sha512 -days 36500 -set_serial "$serial" \
        ${1:+-extfile extensions} -out "$name.pem" 2>/dev/null
    rm extensions request
}

names=subjectAltName=IP:127.0.0.1
issue version-1 key.pem 1
issue authority key.pem 2 $names basicConstraints=critical,CA:TRUE keyUsage=digitalSignature,keyCertSign
issue any-purpose key.pem 3 $names extendedKeyUsage=anyExtendedKeyUsage
issue policies key.pem 4 $names certificatePolicies=critical,1.2.3.4
issue long-serial key.pem 0x$(printf '7%.0s' $(seq 60)) $names
openssl genrsa -traditional -out rsa1024-key.pem 1024 2>/dev/null
issue rsa1024 rsa1024-key.pem 5 $names

# The common name "Müller" as a T61String, as OpenSSL wrote it by default before version 1.0.
printf '[req]\ndistinguished_name=name\nprompt=no\nstring_mask=MASK:0x4\n[name]\nCN=M\374ller\n' >t61.cnf
openssl req -new -key key.pem -config t61.cnf -out request
openssl x509 -req -in request -CA ca.pem -CAkey ca-key.pem -sha512 -days 36500 -set_serial 6 -out t61.pem 2>/dev/null
rm t61.cnf request ca-key.pem
