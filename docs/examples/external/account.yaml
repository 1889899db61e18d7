# Streams on servers that this operator does not run: any NATS server from 2.10 on.
apiVersion: v1
kind: Secret
metadata:
  name: nats-login
stringData:
  user: orders
  password: change-me-please
---
apiVersion: jetstream.nats.io/v1beta2
kind: Account
metadata:
  name: main
spec:
  name: main
  servers: ["nats://nats.example.com:4222"]
  user:
    secret:
      name: nats-login
    user: user
    password: password
  # Other namespaces that may use this Account.
  allowedNamespaces:
    names: ["team-blue"]
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: orders
spec:
  account: main
  name: orders
  subjects: ["orders.>"]
