apiVersion: v2
name: epaxos
description: A replicated key-value store without a leader
home: https://github.com/epaxos/epaxos
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.29.0-0" # for sidecar containers
