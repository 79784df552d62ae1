apiVersion: v2
name: fluvial
description: Makes a Kubernetes cluster a member of a Fluvial hub.
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
