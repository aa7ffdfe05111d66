# Steps of docs/cluster.md that the reader does not type.

#@ Start a cluster, 2
cluster=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
member b 2 --initial-cluster $cluster
member c 3 --initial-cluster $cluster
