apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "operator.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  selector:
    matchLabels:
      {{- include "operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "operator.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "operator.serviceAccount" . | quote }}
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "operator.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "operator.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --nats-image={{ .Values.defaults.natsImage }}
            - --cluster-domain={{ .Values.clusterDomain }}
            - --metrics-addr=0.0.0.0:{{ .Values.metrics.port }}
            - --log-level={{ .Values.log.level }}
            - --leader-elect={{ .Values.leaderElection.enabled }}
            - --jetstream-kinds={{ .Values.compat.jetstreamGroup.enabled }}
            - --owner-mark={{ .Values.compat.ownerMark }}
            - --default-deletion-policy={{ .Values.defaults.deletionPolicy }}
            - --sync-interval={{ .Values.defaults.syncInterval }}
            - --finalizer-timeout={{ .Values.finalizerTimeout }}
            {{- if .Values.externalMetrics.enabled }}
            - --external-metrics-addr=0.0.0.0:{{ .Values.externalMetrics.port }}
            - --external-metrics-service={{ include "operator.externalMetricsName" . }}
            {{- end }}
            {{- if has (toString .Values.openshift) (list "true" "false") }}
            - --openshift={{ .Values.openshift }}
            {{- end }}
            {{- if .Values.monitoring.podMonitor.enabled }}
            - --pod-monitor
            {{- end }}
            {{- with .Values.defaults.account }}
            - --default-account={{ . }}
            {{- end }}
            {{- with .Values.credentialRoots }}
            - --credential-roots={{ join "," . }}
            {{- end }}
            {{- with .Values.clusterId }}
            - --cluster-id={{ . }}
            {{- end }}
            {{- with .Values.watch.namespaces }}
            - --watch-namespaces={{ join "," . }}
            {{- end }}
            {{- with .Values.watch.controllerClass }}
            - --controller-class={{ . }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            {{- include "operator.env" . | nindent 12 }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: metrics
              containerPort: {{ .Values.metrics.port }}
            {{- if .Values.externalMetrics.enabled }}
            - name: ext-metrics
              containerPort: {{ .Values.externalMetrics.port }}
            {{- end }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          {{- with .Values.extraVolumeMounts }}
          volumeMounts:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with .Values.extraVolumes }}
      volumes:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
      {{- with .Values.tolerations }}
        {{- toYaml . | nindent 8 }}
      {{- else }}
        - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
