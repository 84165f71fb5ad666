apiVersion: v2
name: holdfast
description: An etcd v3 cluster that adds, removes and replaces its members by itself
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, key-value]
annotations: { licenses: Apache-2.0 }
