# A work queue with its consumer, an event stream, a key-value bucket and an object store. Each has three
# replicas on the cluster in nats-cluster.yaml.
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: orders
spec:
  # No credentials are needed: the operator has its own user in each account.
  clusterRef:
    name: demo
  name: orders
  subjects: ["orders.>"]
  retention: workqueue
  storage: file
  replicas: 3
  maxAge: 7d
  maxBytes: 1Gi
  # Deleting this resource waits until the stream is empty.
  deletionProtection: NonEmpty
---
apiVersion: jetstream.nats.io/v1beta2
kind: Consumer
metadata:
  name: orders-worker
spec:
  clusterRef:
    name: demo
  streamName: orders
  durableName: worker
  ackPolicy: explicit
  ackWait: 30s
  maxDeliver: 5
---
apiVersion: jetstream.nats.io/v1beta2
kind: Stream
metadata:
  name: events
spec:
  clusterRef:
    name: demo
  name: events
  subjects: ["events.>"]
  # Deleting this resource keeps the messages, and applying it again adopts them.
  deletionPolicy: Retain
  storage: file
  replicas: 3
  maxAge: 1d
  maxBytes: 1Gi
---
apiVersion: jetstream.nats.io/v1beta2
kind: KeyValue
metadata:
  name: settings
spec:
  clusterRef:
    name: demo
  bucket: settings
  history: 5
  storage: file
  replicas: 3
---
apiVersion: jetstream.nats.io/v1beta2
kind: ObjectStore
metadata:
  name: reports
spec:
  clusterRef:
    name: demo
  bucket: reports
  storage: file
  replicas: 3
  maxBytes: 1Gi
