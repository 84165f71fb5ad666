# Three members on one machine:
#   docker compose up --detach
#   docker compose exec m1 etcdctl put greeting hello
# Programs on this machine reach the first one at 127.0.0.1:2379.
# After a change, `docker compose up` restarts all members at once. Name one at a time, while the others are healthy.
# `docker compose down --volumes` deletes the data.

name: holdfast

x-cluster: &cluster
  ETCD_INITIAL_CLUSTER: m1=http://m1:2380,m2=http://m2:2380,m3=http://m3:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380

services:
  m1:
    image: holdfast
    restart: unless-stopped
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/etcd"]
    environment:
      <<: *cluster
      ETCD_NAME: m1
      ETCD_ADVERTISE_CLIENT_URLS: http://m1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m1:2380
  m2:
    image: holdfast
    restart: unless-stopped
    volumes: ["m2:/var/lib/etcd"]
    environment:
      <<: *cluster
      ETCD_NAME: m2
      ETCD_ADVERTISE_CLIENT_URLS: http://m2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m2:2380
  m3:
    image: holdfast
    restart: unless-stopped
    volumes: ["m3:/var/lib/etcd"]
    environment:
      <<: *cluster
      ETCD_NAME: m3
      ETCD_ADVERTISE_CLIENT_URLS: http://m3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://m3:2380

volumes:
  m1:
  m2:
  m3:
