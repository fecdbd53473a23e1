apiVersion: v2
name: curfew
description: A highly available session cluster
type: application
version: 0.8.0
appVersion: 0.8.0
# Each pod reads its node ID from the apps.kubernetes.io/pod-index label.
kubeVersion: ">=1.28.0-0"
