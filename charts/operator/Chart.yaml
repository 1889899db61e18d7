apiVersion: v2
name: operator
description: Manages NATS clusters, JetStream resources and worker autoscaling
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: operator-crds
    version: 0.3.0
    repository: file://../operator-crds
    condition: crds.install
