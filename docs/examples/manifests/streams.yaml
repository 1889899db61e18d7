# A work queue with its consumer, an event stream, a key-value bucket and an object store. Each has three
# replicas in files on the cluster in nats-cluster.yaml, and stays there if its resource is deleted.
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
  maxAge: 7d
  maxBytes: 1Gi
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
---
apiVersion: jetstream.nats.io/v1beta2
kind: ObjectStore
metadata:
  name: reports
spec:
  clusterRef:
    name: demo
  bucket: reports
  maxBytes: 1Gi
