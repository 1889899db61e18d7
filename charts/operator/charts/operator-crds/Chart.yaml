apiVersion: v2
name: operator-crds
description: CRDs of the Myelin operator
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.29.0-0"
