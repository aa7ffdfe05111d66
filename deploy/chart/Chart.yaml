apiVersion: v2
name: stanchion
description: A replicated key-value store that is compatible with etcd. Members join and leave by themselves.
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value]
