# Steps of docs/security.md that the reader does not type.

#@ Replace a certificate
# The peer port admits a member. It refuses clients, also one with the same addresses in its certificate.
(cd certificates && issue ca app IP:127.0.0.1,DNS:localhost)
members_as() {
    curl --cacert certificates/peer-ca.pem --cert "certificates/$1.pem" --key "certificates/$1-key.pem" https://127.0.0.1:23801/members
}
members_as m2-peer | grep '"name":"m3"'
for holder in app client m2; do
    if members_as $holder; then echo "the peer port has accepted $holder.pem"; exit 1; fi
done
until grep 'rejected connection on peer endpoint' stanchion.log; do sleep 0.2; done

#@ end
openssl verify -crl_check -CAfile ca.pem -CRLfile crl.pem app.pem
{ openssl verify -crl_check -CAfile ca.pem -CRLfile crl.pem client.pem 2>&1 || true; } | grep 'certificate revoked'
