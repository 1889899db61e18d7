---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: open
  name: open
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: open
    uid: uid-1
spec:
  podManagementPolicy: Parallel
  replicas: 1
  revisionHistoryLimit: 5
  selector:
    matchLabels:
      app.kubernetes.io/component: server
      app.kubernetes.io/instance: open
      app.kubernetes.io/name: nats
  serviceName: open-headless
  template:
    metadata:
      annotations:
        myelin.dev/restart-hash: r
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: open
        app.kubernetes.io/managed-by: myelin-operator
        app.kubernetes.io/name: nats
        myelin.dev/cluster: open
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - --config
        - /etc/nats/nats.conf
        - --name
        - $(POD_NAME)
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: POD_IP
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: status.podIP
        image: myelin/broker:test
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /healthz?js-server-only=true
            port: monitor
            scheme: HTTP
          periodSeconds: 30
          timeoutSeconds: 5
        name: nats
        ports:
        - containerPort: 4222
          name: client
          protocol: TCP
        - containerPort: 6222
          name: cluster
          protocol: TCP
        - containerPort: 8222
          name: monitor
          protocol: TCP
        readinessProbe:
          failureThreshold: 3
          httpGet:
            path: /healthz?js-enabled-only=true
            port: monitor
            scheme: HTTP
          periodSeconds: 5
          timeoutSeconds: 3
        resources:
          limits:
            cpu: '1'
            memory: 1Gi
          requests:
            cpu: '1'
            memory: 1Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 720
          httpGet:
            path: /healthz?js-server-only=true
            port: monitor
            scheme: HTTP
          periodSeconds: 5
          timeoutSeconds: 3
        volumeMounts:
        - mountPath: /etc/nats
          name: config
          readOnly: true
        - mountPath: /var/run/nats
          name: run
        - mountPath: /tmp
          name: tmp
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: existing
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: server
            app.kubernetes.io/instance: open
            app.kubernetes.io/name: nats
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: server
            app.kubernetes.io/instance: open
            app.kubernetes.io/name: nats
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - name: config
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: nats.conf
                path: nats.conf
              name: open-config
      - emptyDir: {}
        name: run
      - emptyDir: {}
        name: tmp
  updateStrategy:
    type: OnDelete
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: open
  name: open-headless
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: open
    uid: uid-1
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: client
    port: 4222
    protocol: TCP
    targetPort: client
  - appProtocol: tcp
    name: cluster
    port: 6222
    protocol: TCP
    targetPort: cluster
  - appProtocol: http
    name: monitor
    port: 8222
    protocol: TCP
    targetPort: monitor
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/name: nats
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: open
  name: open
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: open
    uid: uid-1
spec:
  ports:
  - appProtocol: tcp
    name: client
    port: 4222
    protocol: TCP
    targetPort: client
  selector:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/name: nats
  type: ClusterIP
---
null
---
null
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: open
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: open
  name: open
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: open
    uid: uid-1
spec:
  ingress:
  - ports:
    - port: client
      protocol: TCP
    - port: cluster
      protocol: TCP
    - endPort: 8221
      port: 1
      protocol: TCP
    - endPort: 65535
      port: 8223
      protocol: TCP
    - endPort: 65535
      port: 1
      protocol: UDP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: prod
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: myelin-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: myelin-operator
    ports:
    - port: monitor
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: server
      app.kubernetes.io/instance: open
      app.kubernetes.io/name: nats
  policyTypes:
  - Ingress
