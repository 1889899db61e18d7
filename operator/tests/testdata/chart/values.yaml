global:
  labels: { team: payments }
config:
  cluster: { enabled: false, replicas: 3 }
  jetstream:
    enabled: true
    fileStore: { pvc: { size: 2Gi } }
    merge: { domain: shop }
  websocket: { enabled: true }
  mqtt: { enabled: true }
  leafnodes:
    enabled: true
    merge:
      remotes: [{ url: "nats://leaf:p%40ss@127.0.0.1:1", account: SHOP }]
  merge:
    max_payload: << 2MB >>
    debug: true
    accounts:
      $SYS:
        users: [{ user: admin, password: "0123" }]
      SHOP:
        jetstream: { max_file: << 1GB >> }
        users:
          - { user: app, password: << $APP_PASSWORD >> }
          - user: reader
            password: "no"
            permissions: { publish: { deny: ">" }, subscribe: _INBOX.> }
            allowed_connection_types: [STANDARD]
container:
  env:
    GOMEMLIMIT: 900MiB
    TZ: UTC
    APP_PASSWORD: { valueFrom: { secretKeyRef: { name: users, key: app } } }
  merge:
    resources: { requests: { cpu: 10m }, limits: { memory: 1Gi } }
  patch:
    - { op: add, path: /volumeMounts/-, value: { name: extra, mountPath: /extra } }
podTemplate:
  topologySpreadConstraints:
    kubernetes.io/hostname: { maxSkew: 1 }
  patch:
    - { op: add, path: /spec/volumes/-, value: { name: extra, emptyDir: {} } }
service:
  ports: { monitor: { enabled: true } }
podDisruptionBudget: { enabled: false }
promExporter: { enabled: true }
