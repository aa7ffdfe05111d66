apiVersion: v2
name: etcd
description: Three members of etcd with the names, labels and paths of release 8 of Bitnami's chart.
version: 8.0.0
