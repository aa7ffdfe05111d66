# Steps of docs/operations.md that the reader does not type.

#@ Replace a member
id_of() { etcdctl member list | awk -F ', ' -v "url=http://10.0.0.$1:2380" '$4 == url { print $1 }'; }
found a b c
etcdctl put greeting hello
# The new member starts when the command has added it.
lose c
join d 4 &

#@ Replace a member, 2
# Back to the members a, b and c, of which c has lost its log.
rm -r c
join c 3 &
stanchion ctl member replace d --name=c --peer-urls=http://10.0.0.3:2380
systemctl stop stanchion "--name c "
rm -r c/member/wal
join c 3
until grep 'the log c/member/wal is missing.*stanchion util recover' stanchion.log; do sleep 0.2; done
lose c
lose d
rm -r d
ID=$(id_of 3)

#@ Add a member as a learner, 3
ID=$(id_of 4)

#@ Transfer leadership
export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379,http://10.0.0.2:2379,http://10.0.0.4:2379
etcdctl endpoint health
etcdctl move-leader "$(id_of 1)"
ID=$(id_of 2)
