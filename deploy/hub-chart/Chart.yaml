apiVersion: v2
name: fluvial-hub
description: The replicated hub of a Fluvial fleet.
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
