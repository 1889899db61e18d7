apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: open
spec:
  replicas: 1
  auth: {mode: None, allowAnonymous: true, stamp: {subjects: [jobs.>]}}
  routes: {tls: {disabled: true}}
  disruption: {mode: "Off"}
  serviceAccount: {create: false, name: existing}
