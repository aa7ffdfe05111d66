# Steps of docs/migration.md that the reader does not type.

#@ Try it as a learner
etcd --name a --data-dir a --listen-peer-urls http://10.0.0.1:2380 --initial-advertise-peer-urls http://10.0.0.1:2380 \
    --listen-client-urls http://10.0.0.1:2379 --advertise-client-urls http://10.0.0.1:2379
export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379
etcdctl put greeting hello

#@ Try it as a learner, 2
# The learner serves, and has the write.
until etcdctl --endpoints http://10.0.0.9:2379 get greeting --consistency s | grep hello; do sleep 0.2; done
# `doctor` also judges this machine, so it may fail. The next step checks its findings.
set +e

#@ Try it as a learner, 3
set -e
# The hashes are equal, and `doctor` does not advise a promotion.
revision=$(etcdctl --endpoints http://10.0.0.9:2379 endpoint status -w fields | awk '/"Revision"/ { print $3 }')
[ "$(etcdctl endpoint hashkv --cluster --rev "$revision" | awk -F ', ' '{ print $2 }' | uniq -c | awk '{ print $1 }')" = 2 ]
findings=$("$STANCHION" ctl doctor || true)
[[ $findings == *'[trial]'* && $findings != *promote* ]]
ID=$(etcdctl member list | awk -F ', ' '$3 == "trial" { print $1 }')

#@ One member
lose a
lose trial
unset ETCDCTL_ENDPOINTS
etcd --data-dir data
etcdctl put greeting hello
systemctl stop etcd

#@ One member, 2
shows 'etcdctl get greeting --print-value-only' hello
systemctl stop stanchion

#@ end
shows 'etcdctl get greeting --print-value-only' hello
