apiVersion: v2
name: fluvial-multicluster
description: Fluvial's MultiKueue dispatcher and ClusterProfile exchange, for a management cluster
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
