# Three JetStream servers, with one account and one user whose password is in a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: demo-users
stringData:
  # Change this before you use it. A change is picked up without a restart.
  app: change-me-please
---
apiVersion: myelin.dev/v1alpha1
kind: NatsCluster
metadata:
  name: demo
spec:
  replicas: 3
  jetstream: {}
  # kubectl port-forward pod/demo-0 8080, then open http://localhost:8080/console/
  console: {}
  storage:
    volume:
      size: 10Gi
  auth:
    accounts:
      - name: APP
        users:
          - name: app
            passwordSecretRef:
              name: demo-users
              key: app
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi
