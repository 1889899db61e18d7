# Workers for the consumer in streams.yaml, scaled from zero to four by its backlog.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders-worker
spec:
  # replicas is omitted, so that applying this file again does not override the autoscaler.
  selector:
    matchLabels:
      app: orders-worker
  template:
    metadata:
      labels:
        app: orders-worker
    spec:
      terminationGracePeriodSeconds: 2
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: worker
          # A stand-in for your application. It takes 250 ms per message.
          image: natsio/nats-box:0.19.2
          imagePullPolicy: IfNotPresent
          command: [nats, bench, js, consume, --stream=orders, --consumer=worker, --batch=1, --sleep=250ms, --msgs=1000000, --no-progress]
          env:
            - name: NATS_URL
              value: nats://demo:4222
            - name: NATS_USER
              value: app
            - name: NATS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: demo-users
                  key: app
            - name: USER
              value: worker
            - name: HOME
              value: /tmp
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
---
apiVersion: myelin.dev/v1alpha1
kind: NatsAutoscaler
metadata:
  name: orders-worker
spec:
  scaleTargetRef:
    kind: Deployment
    name: orders-worker
  minReplicas: 1
  maxReplicas: 4
  # Scale to zero after 10 seconds without messages. The default cooldown is five minutes.
  idleReplicas: 0
  cooldown: 10s
  sources:
    - clusterRef:
        name: demo
      consumer:
        stream: orders
        consumer: worker
        backlogPerReplica:
          target: 50
