# Steps of docs/membership.md that the reader does not type.

#@ Replace a member
# Each member serves.
serves() { until command curl -sf "http://$1:2379/readyz"; do sleep 0.2; done; }
serves 10.0.0.1; serves 10.0.0.2; serves 10.0.0.3
etcdctl --endpoints 10.0.0.1:2379 put greeting hello
lose c

#@ end
serves 10.0.0.3
[ "$(etcdctl --endpoints 10.0.0.3:2379 get greeting --print-value-only)" = hello ]
