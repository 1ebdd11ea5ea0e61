apiVersion: v2
name: kv
description: A replicated key-value store on which etcd's clients run
type: application
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
