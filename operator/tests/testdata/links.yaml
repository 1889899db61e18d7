apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: east
spec:
  jetstream: { domain: core }
  auth:
    accounts:
      - name: APP
        users: [{ name: app, passwordSecretRef: { name: users, key: app } }]
        stamp: { subjects: [jobs.>], trustedLeafnodes: [edge.*] }
  networkPolicy: {}
  gateway:
    authSecretRef: { name: gateway }
    advertise: east.example.com:7222
    service: { type: LoadBalancer }
    allowFrom: [{ ipBlock: { cidr: 203.0.113.0/24 } }]
    remotes:
      - { name: east, clusterRef: { name: east } }
      - { name: west, clusterRef: { name: west, namespace: far } }
      - { name: north, urls: ["nats://north.example.com"], authSecretRef: { name: north } }
  leafnodes:
    listener:
      tls: { secret: { name: leaf-tls }, verify: true }
      allowedNamespaces: { names: [edge] }
    remotes:
      - name: hub
        account: APP
        urls: ["tls://hub.example.com", "tls://[2001:db8::1]:7000"]
        authSecretRef: { name: hub }
        caSecretRef: { name: hub }
        certificateSecretName: hub-client
        handshakeFirst: true
        denyImports: [private.>]
        denyExports: [local.>]
        trustStamps: true
      - name: cloud
        account: APP
        urls: ["wss://cloud.example.com/edge"]
        credentialsSecretRef: { name: cloud, key: user.creds }
  mqtt:
    port: 8883
    tls: { builtin: {} }
    ackWait: 1m
    maxAckPending: 100
    service: { type: NodePort }
