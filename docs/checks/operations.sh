# Steps of docs/operations.md that the reader does not type.

#@ Replace a member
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
until grep 'the log c/member/wal is missing.*remove this member' stanchion.log; do sleep 0.2; done
lose c
lose d
rm -r d

#@ Transfer leadership
etcdctl move-leader $(etcdctl member list | awk -F ', ' '$3 == "a" { print $1 }')
