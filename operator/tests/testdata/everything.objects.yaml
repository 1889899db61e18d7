---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
  name: all
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
spec:
  podManagementPolicy: Parallel
  replicas: 2
  revisionHistoryLimit: 5
  selector:
    matchLabels:
      app.kubernetes.io/component: server
      app.kubernetes.io/instance: all
      app.kubernetes.io/name: nats
  serviceName: all-headless
  template:
    metadata:
      annotations:
        myelin.dev/restart-at: 2026-12-01T00:00:00Z
        myelin.dev/restart-hash: r
        scrape: 'true'
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: all
        app.kubernetes.io/managed-by: myelin-operator
        app.kubernetes.io/name: nats
        myelin.dev/cluster: all
        team: blue
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - --config
        - /etc/nats/nats.conf
        - --name
        - a-$(POD_NAME)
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
        image: registry.example/nats:2
        imagePullPolicy: Always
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
        - containerPort: 14222
          name: client
          protocol: TCP
        - containerPort: 16222
          name: cluster
          protocol: TCP
        - containerPort: 18222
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
            memory: 128Mi
          requests:
            cpu: '1'
            memory: 64Mi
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
      imagePullSecrets:
      - name: registry
      nodeSelector:
        disk: fast
      priorityClassName: high
      runtimeClassName: gvisor
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: all
      terminationGracePeriodSeconds: 120
      tolerations:
      - key: dedicated
        operator: Exists
      topologySpreadConstraints: []
      volumes:
      - name: config
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: nats.conf
                path: nats.conf
              name: all-config
          - secret:
              items:
              - key: cert
                path: tls/clients/tls.crt
              - key: key
                path: tls/clients/tls.key
              - key: ca
                path: tls/clients/ca.crt
              name: client-tls
          - secret:
              items:
              - key: tls.crt
                path: tls/routes/tls.crt
              - key: tls.key
                path: tls/routes/tls.key
              - key: ca.crt
                path: tls/routes/ca.crt
              name: all-routes-tls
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
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
  name: all-headless
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
spec:
  clusterIP: None
  ports:
  - appProtocol: tcp
    name: client
    port: 14222
    protocol: TCP
    targetPort: client
  - appProtocol: tcp
    name: cluster
    port: 16222
    protocol: TCP
    targetPort: cluster
  - appProtocol: http
    name: monitor
    port: 18222
    protocol: TCP
    targetPort: monitor
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/name: nats
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    cloud: internal
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
    team: blue
  name: all
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
spec:
  externalTrafficPolicy: Local
  loadBalancerClass: example/internal
  ports:
  - appProtocol: tcp
    name: client
    port: 14222
    protocol: TCP
    targetPort: client
  selector:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/name: nats
  type: LoadBalancer
---
apiVersion: v1
kind: ServiceAccount
automountServiceAccountToken: false
metadata:
  annotations:
    role: reader
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
  name: all
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
  name: all
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
spec:
  maxUnavailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: server
      app.kubernetes.io/instance: all
      app.kubernetes.io/name: nats
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: server
    app.kubernetes.io/instance: all
    app.kubernetes.io/managed-by: myelin-operator
    app.kubernetes.io/name: nats
    myelin.dev/cluster: all
  name: all
  namespace: prod
  ownerReferences:
  - apiVersion: myelin.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: NatsCluster
    name: all
    uid: uid-1
spec:
  ingress:
  - ports:
    - port: client
      protocol: TCP
    - port: cluster
      protocol: TCP
    - endPort: 18221
      port: 1
      protocol: TCP
    - endPort: 65535
      port: 18223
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
      app.kubernetes.io/instance: all
      app.kubernetes.io/name: nats
  policyTypes:
  - Ingress
