apiVersion: v2
name: curfew
description: A highly available session cluster
type: application
version: 0.3.0
appVersion: 0.3.0
# A pod learns the id of its node from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
