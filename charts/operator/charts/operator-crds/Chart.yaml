apiVersion: v2
name: operator-crds
description: CRDs of the Myelin operator
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.29.0-0"
