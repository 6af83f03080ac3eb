apiVersion: v2
name: cairn
description: A Redis-compatible store, as one server, a group that fails over, or a sharded cluster
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.27.0-0"
keywords: [redis, database, cache]
