apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: saved
spec:
  replicas: 1
  auth: {mode: None, allowAnonymous: true}
  jetstream: {}
  console: {}
  backup:
    url: s3://backups/nats
    endpoint: https://s3.example.com
    virtualHosted: true
    serverSideEncryption: aws:kms
    kmsKeyId: alias/backup
    region: eu-west-1
    caFrom: {configMap: {name: s3-ca}}
    credentials: {secretName: s3}
    keySecretRef: {name: backup-key}
    exclude: ["$G/cache-*"]
