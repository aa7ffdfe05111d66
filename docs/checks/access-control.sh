# Steps of docs/access-control.md that the reader does not type.

#@ Enable
stanchion --data-dir data --audit-log audit.log

#@ Record who did what
shows 'ETCDCTL_USER=app:second-secret etcdctl put /other value' 'Error: etcdserver: permission denied'
