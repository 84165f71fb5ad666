# Settings of a member: holdfast --config-file holdfast.yml
# A key is the name of its flag. `holdfast --help` lists all flags with their defaults, and
# `holdfast check-config --config-file holdfast.yml` names what is wrong with this file.

name: m1
data-dir: /var/lib/holdfast/m1

# Without these, only programs on this machine reach the member. Set up TLS before you open a port to others.
#listen-client-urls: https://10.0.0.1:2379
#advertise-client-urls: https://10.0.0.1:2379
#client-transport-security:
#  cert-file: /etc/holdfast/server.crt
#  key-file: /etc/holdfast/server.key
#  trusted-ca-file: /etc/holdfast/ca.crt
#  client-cert-auth: true

# A cluster of three: the first start of each member reads this, later starts know it from the data directory.
#listen-peer-urls: https://10.0.0.1:2380
#initial-advertise-peer-urls: https://10.0.0.1:2380
#initial-cluster: m1=https://10.0.0.1:2380,m2=https://10.0.0.2:2380,m3=https://10.0.0.3:2380
#initial-cluster-token: my-cluster
#peer-transport-security:
#  cert-file: /etc/holdfast/peer.crt
#  key-file: /etc/holdfast/peer.key
#  trusted-ca-file: /etc/holdfast/ca.crt
#  client-cert-auth: true

#quota-backend-bytes: 8GiB          # 2 GiB without it
#auto-compaction-retention: 1h      # history is kept for ever without it
#auto-free-space: true              # a full store loses history instead of refusing writes
