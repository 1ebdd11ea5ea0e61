apiVersion: v2
name: kv
description: A replicated key-value store on which etcd's clients run
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
