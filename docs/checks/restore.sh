# Steps of docs/restore.md that the reader does not type.

#@ Restore a cluster
# A lost member has left a snapshot, and an archive with a later value.
mkdir archive
stanchion --data-dir data --backup-to archive
until stanchion util backup list --from archive | grep first; do sleep 0.5; done
stanchion ctl put greeting hello
stanchion ctl snapshot save backup.db
stanchion ctl put greeting later
until stanchion util backup list --from archive -w json | grep '"last_revision":3'; do sleep 0.5; done
systemctl stop stanchion

#@ Restore a cluster, 2
for other in b=2 c=3; do
    stanchion util snapshot restore backup.db --name "${other%=*}" --data-dir "${other%=*}" \
        --initial-advertise-peer-urls "http://10.0.0.${other#*=}:2380" --initial-cluster-token recovered \
        --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
done
found a b c

#@ Restore from the archive
systemctl stop stanchion
unset ETCDCTL_ENDPOINTS

#@ Test a backup
shows 'stanchion ctl get greeting --print-value-only' hello

#@ end
# "Move back to etcd"
stanchion util snapshot restore backup.db --data-dir etcd-data
etcd --data-dir etcd-data --listen-peer-urls http://127.0.0.1:4380 \
    --listen-client-urls http://127.0.0.1:4379 --advertise-client-urls http://127.0.0.1:4379
shows 'stanchion ctl --endpoints 127.0.0.1:4379 get greeting --print-value-only' hello
