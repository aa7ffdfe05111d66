# Steps of docs/migration.md that the reader does not type.

#@ Try it as a learner, 3
# The learner serves, and has the write.
until etcdctl --endpoints http://10.0.0.9:2379 get greeting --consistency s | grep hello; do sleep 0.2; done

#@ Try it as a learner, 4
# The hashes are equal, and `doctor` does not advise a promotion.
[ "$(etcdctl endpoint hashkv --cluster --rev "$REVISION" | awk -F ', ' '{ print $2 }' | uniq -c | awk '{ print $1 }')" = 2 ]
findings=$("$STANCHION" ctl doctor || true)
[[ $findings == *'[trial]'* && $findings != *promote* ]]

#@ One member
# The next example has its own etcd.
lose a
lose trial
unset ETCDCTL_ENDPOINTS
