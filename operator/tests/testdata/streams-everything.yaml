apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: store
spec:
  replicas: 3
  auth:
    accounts:
      - name: APP
        users:
          - name: app
            passwordSecretRef: {name: users, key: app}
        jetstream:
          maxMemory: 1Mi
          maxFile: 5000000000
          maxStreams: 10
          maxConsumers: 20
          maxAckPending: 1000
          memoryMaxStreamBytes: 512Ki
          fileMaxStreamBytes: 1Gi
          maxBytesRequired: true
      - name: PLAIN
        users:
          - name: plain
            passwordSecretRef: {name: users, key: plain}
        jetstream: {enabled: false}
  jetstream:
    zoneTag: {}
    domain: hub
    uniqueTag: "az:"
    memoryStore: {maxSize: 64Mi}
    fileStore: {maxSize: 8Gi, syncInterval: 1m}
    encryption:
      cipher: aes
      keySecretRef: {name: store-key}
      previousKeySecretRef: {name: store-key, key: previous}
    limits:
      maxAckPending: 5000
      maxHaAssets: 100
      maxRequestBatch: 500
      defaultMaxConsumers: 50
      duplicateWindow: 1d
      batch: {maxInflightPerStream: 5, maxInflightTotal: 50, maxMessages: 100, timeout: 20s}
    maxOutstandingCatchup: 32Mi
    requestQueueLimit: 5000
  storage:
    volume:
      size: 20Gi
      storageClassName: fast
      accessModes: [ReadWriteOncePod]
      labels: {team: blue, app.kubernetes.io/name: ours-wins}
      annotations: {backup: daily}
    retention: {whenDeleted: Delete, whenScaled: Delete}
  resources:
    limits: {memory: 512Mi}
