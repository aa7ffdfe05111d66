# Steps of docs/membership.md that the reader does not type.

#@ Replace a member
cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
member b 2 --auto-join --initial-cluster $cluster
member c 3 --auto-join --initial-cluster $cluster
serves() { until command curl -sf "http://$1:2379/readyz"; do sleep 0.2; done; }
serves 10.0.0.1; serves 10.0.0.2; serves 10.0.0.3
etcdctl --endpoints 10.0.0.1:2379 put greeting hello
lose c

#@ end
member c 3 --auto-join --initial-cluster $cluster
serves 10.0.0.3
shows 'etcdctl --endpoints 10.0.0.3:2379 get greeting --print-value-only' hello
