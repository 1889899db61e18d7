apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: external
spec:
  replicas: 2
  allowedNamespaces: {}
  clients:
    tls:
      certManager: { issuerRef: { name: internal-ca } }
  websocket:
    tls: { builtin: {} }
  externalAccess:
    domain: nats.example.com
    annotations: { example.com/scheme: public }
    externalTrafficPolicy: Local
  networkPolicy: {}
