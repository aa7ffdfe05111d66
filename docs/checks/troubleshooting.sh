# Steps of docs/troubleshooting.md that the reader does not type.

#@ No quorum
# A cluster of two members, of which b is lost.
cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380
member a 1 --initial-cluster $cluster
member b 2 --initial-cluster $cluster
export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379
etcdctl put greeting hello
systemctl stop stanchion

#@ Lost password of root
shows 'etcdctl get greeting --print-value-only' hello
systemctl stop stanchion
member a 1
etcdctl put greeting again
etcdctl user add root --new-user-password=forgotten
etcdctl user grant-role root root
etcdctl auth enable
systemctl stop stanchion

#@ end
shows 'etcdctl --user root:new-secret get greeting --print-value-only' again
