apiVersion: v2
name: gossamer
description: A Redis-compatible server, standalone, as a self-electing group, with Sentinel or as a cluster
type: application
version: 0.9.0
appVersion: "0.9.0"
kubeVersion: ">=1.26.0-0"
keywords: [redis, valkey, sentinel, cluster, database, cache]
