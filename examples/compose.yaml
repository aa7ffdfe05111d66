# Three members on one machine: docker compose -f examples/compose.yaml up -d
# They serve clients on the ports 2379, 22379 and 32379 of this machine.
# A member whose volume is lost joins again by itself. The first start needs all three.
x-member: &member
  image: stanchion:0.1.0
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_AUTO_JOIN: "true"
  ETCD_INITIAL_CLUSTER: a=http://a:2380,b=http://b:2380,c=http://c:2380

services:
  a:
    <<: *member
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["a:/var/lib/etcd"]
    environment:
      <<: *settings
      ETCD_NAME: a
      ETCD_ADVERTISE_CLIENT_URLS: http://a:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://a:2380
  b:
    <<: *member
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["b:/var/lib/etcd"]
    environment:
      <<: *settings
      ETCD_NAME: b
      ETCD_ADVERTISE_CLIENT_URLS: http://b:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://b:2380
  c:
    <<: *member
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["c:/var/lib/etcd"]
    environment:
      <<: *settings
      ETCD_NAME: c
      ETCD_ADVERTISE_CLIENT_URLS: http://c:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://c:2380

volumes:
  a:
  b:
  c:
