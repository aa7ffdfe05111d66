# Steps of docs/emergencies.md that the reader does not type.

#@ Full database
# Small limits and a small disk, so that the problems below appear soon.
export ETCD_QUOTA_BACKEND_BYTES=16000000 ETCD_CORRUPT_CHECK_TIME=1s
mkdir c
mount -t tmpfs -o size=300m,mode=700 tmpfs c
found a b c
etcdctl put greeting hello
# Values until the quota is reached.
while answer=$(head -c 1000000 /dev/zero | "$STANCHION" ctl put filler 2>&1); do :; done
echo "$answer"
[[ $answer = *'database space exceeded' ]]
until etcdctl alarm list | grep NOSPACE; do sleep 0.2; done

#@ Full disk
# A backup fills the disk of c, which stops at the next writes.
fill() {
    while with "--name c " | xargs kill -0; do
        # The backup also takes the reserve.
        ! cat /dev/zero >>c/backup-monday.db
        # The put fails if c ends while it answers.
        head -c 1000000 /dev/zero | "$STANCHION" ctl put filler || true
        # c fails at its next commit. Further puts before that would bring the others to their quota.
        sleep 0.5
    done
    grep -q '"fatal: .*No space left on device' stanchion.log
    # The member may have held a preallocated segment, which its end or its next start releases.
    rm -f c/member/wal/0.tmp
    ! cat /dev/zero >>c/backup-monday.db
}
fill

#@ Full disk, 2
fill
systemctl start stanchion "--name c "
until grep 'the disk is nearly full.*removable' stanchion.log; do sleep 0.2; done
systemctl stop stanchion "--name c "
mkdir larger

#@ Members with different data
etcdctl endpoint health --cluster
# Another value in the database of the follower b. The migration invalidates its checksums.
systemctl stop stanchion "--name b "
stanchion util migrate --data-dir b --target-version 3.6 --force
LC_ALL=C sed -i s/hello/HELLO/g b/member/snap/db
systemctl start stanchion "--name b "
until etcdctl alarm list | grep 'memberID:[1-9].*CORRUPT'; do sleep 0.2; done
shows 'etcdctl put greeting hello' 'Error: etcdserver: corrupt cluster'
{ "$STANCHION" ctl doctor || true; } | grep 'b: alarm CORRUPT'
export ETCDCTL_ENDPOINTS=http://10.0.0.1:2379,http://10.0.0.3:2379
join d 4 &

#@ end
# All members have the same data.
[ "$(etcdctl endpoint hashkv --cluster | awk -F ', ' '{ print $2 }' | sort -u | wc -l)" = 1 ]
