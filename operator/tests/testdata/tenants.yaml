apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: tenants
spec:
  replicas: 1
  jetstream: {}
  allowedNamespaces: { names: [shop] }
  auth:
    mode: Callout
    serviceAccounts: {}
    callout: { issuer: ADLVVGABQKYQVN6VJP7NHSLEA45A5YLS6PNKMIZFV4BBU2HXA5IRVRTU, account: AUTH, timeout: 3s }
    accounts:
      - name: AUTH
        users: [{ name: callout, passwordSecretRef: { name: users } }]
  websocket:
    noTls: true
    compression: true
    allowedOrigins: ["https://app.example.com"]
    handshakeTimeout: 5s
  networkPolicy:
    monitoringFrom: [{ namespaceSelector: { matchLabels: { team: monitoring } } }]
---
apiVersion: myelin.dev/v1alpha1
kind: NatsAccount
metadata: { name: prices, namespace: prod, uid: uid-2 }
spec:
  clusterRef: { name: tenants }
  accountName: PRICES
  jetstream: { maxFile: 1Gi, maxStreams: 10 }
  limits: { maxConnections: 100, maxSubscriptions: 50, maxPayload: 64Ki, rateLimit: { messages: 1000, bytes: 1Mi } }
  defaultPermissions: { publish: { deny: [admin.>] } }
  exports:
    - { type: Service, subject: price.*, accounts: [{ name: web, namespace: shop }], responseType: Stream, responseThreshold: 5s }
    - { type: Stream, subject: changes.>, public: true }
---
apiVersion: myelin.dev/v1alpha1
kind: NatsAccount
metadata: { name: web, namespace: shop, uid: uid-3 }
spec:
  clusterRef: { name: tenants, namespace: prod }
  jetstream: { enabled: false }
  imports:
    - { type: Service, accountRef: { name: prices, namespace: prod }, subject: price.*, to: quote.$1, share: true }
    - { type: Stream, accountRef: { name: prices, namespace: prod }, subject: changes.tea }
---
apiVersion: myelin.dev/v1alpha1
kind: NatsUser
metadata: { name: rotating, namespace: prod, uid: uid-4 }
spec:
  accountRef: { name: prices }
  rateLimit: { messages: 10 }
status:
  credentials: { current: "0000000002", previous: "0000000001", issuedAt: "1970-01-01T00:00:00Z" }
---
apiVersion: myelin.dev/v1alpha1
kind: NatsUser
metadata: { name: browser, namespace: shop, uid: uid-5 }
spec:
  accountRef: { name: web }
  auth: NKey
  connectionTypes: [WebSocket]
  permissions: { subscribe: { allow: [changes.> viewers] }, allowResponses: { ttl: 1m } }
status:
  credentials: { current: "0000000001", issuedAt: "1970-01-01T00:00:00Z" }
---
apiVersion: myelin.dev/v1alpha1
kind: NatsUser
metadata: { name: checkout, namespace: shop, uid: uid-6 }
spec:
  accountRef: { name: web }
  auth: ServiceAccount
  serviceAccountName: checkout
