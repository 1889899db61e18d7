{{- if dig "hook" true .Values.uninstall }}
# Blocks the uninstall while resources have the operator's finalizers, because they could not be deleted afterwards.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "operator.name" . }}-uninstall
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "operator.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # Helm shows what the job says; versions before 3.18 leave it to `kubectl logs`.
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 120
  template:
    metadata:
      labels:
        app.kubernetes.io/name: myelin-operator-uninstall
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "operator.serviceAccount" . | quote }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "operator.podSecurityContext" . | nindent 8 }}
      containers:
        - name: uninstall
          image: {{ include "operator.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - uninstall
            - --jetstream-kinds={{ .Values.compat.jetstreamGroup.enabled }}
            - --leader-elect={{ .Values.leaderElection.enabled }}
            - --release-finalizers={{ .Values.uninstall.releaseFinalizers }}
            {{- with .Values.watch.namespaces }}
            - --watch-namespaces={{ join "," . }}
            {{- end }}
            {{- with .Values.watch.controllerClass }}
            - --controller-class={{ . }}
            {{- end }}
          env:
            {{- include "operator.env" . | nindent 12 }}
          securityContext:
            {{- toYaml .Values.containerSecurityContext | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
      {{- range $key, $value := pick .Values "nodeSelector" "priorityClassName" "tolerations" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- with (.Values.affinity | default dict).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
{{- end }}
