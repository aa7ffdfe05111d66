"""Writes and reads a key over mutual TLS: tls.py HOST:PORT CA CERTIFICATE KEY"""

import sys

import etcd3

address, ca, certificate, key = sys.argv[1:]
host, port = address.rsplit(":", 1)
client = etcd3.client(host=host, port=int(port), ca_cert=ca, cert_cert=certificate, cert_key=key, timeout=60)
client.put("python", "tls")
value, _ = client.get("python")
assert value == b"tls", value
