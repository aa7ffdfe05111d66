// Writes and reads a key over mutual TLS: tls.js HOST:PORT CA CERTIFICATE KEY
'use strict';
const { readFileSync } = require('fs');
const { Etcd3 } = require('etcd3');

const [address, ca, certificate, key] = process.argv.slice(2);
const client = new Etcd3({
  hosts: `https://${address}`,
  credentials: {
    rootCertificate: readFileSync(ca),
    certChain: readFileSync(certificate),
    privateKey: readFileSync(key),
  },
});

(async () => {
  await client.put('node').value('tls');
  const value = await client.get('node').string();
  if (value !== 'tls') throw new Error(`read ${value}`);
  client.close();
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
