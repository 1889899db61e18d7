{{- if .Values.externalMetrics.enabled }}
{{- $name := include "operator.externalMetricsName" . }}
{{- $wide := printf "%s-%s" .Release.Namespace $name }}
{{- $account := include "operator.serviceAccount" . }}
{{- $labels := include "operator.labels" . }}
{{- if ne .Values.rbac.scope "cluster" }}
{{- fail "externalMetrics.enabled needs rbac.scope cluster: an APIService belongs to the whole Kubernetes cluster" }}
{{- end }}
{{- with lookup "apiregistration.k8s.io/v1" "APIService" "" "v1beta1.external.metrics.k8s.io" }}
{{- $provider := "the API server itself" }}
{{- with .spec.service }}
{{- $provider = printf "service %s of namespace %s" .name .namespace }}
{{- end }}
{{- if ne $provider (printf "service %s of namespace %s" $name $.Release.Namespace) }}
{{- fail (printf "externalMetrics.enabled: %s provides external metrics already, and a cluster can have only one provider" $provider) }}
{{- end }}
{{- end }}
{{- /* Argo CD renders without lookups, but passes the cluster's API versions. They show that the provider is
another program if KEDA is installed or Myelin is not. */}}
{{- $apis := .Capabilities.APIVersions }}
{{- if and ($apis.Has "external.metrics.k8s.io/v1beta1") (not .Values.externalMetrics.replaceProvider) }}
{{- if and (or ($apis.Has "keda.sh/v1alpha1") (not ($apis.Has "myelin.dev/v1alpha1"))) (not (lookup "apiregistration.k8s.io/v1" "APIService" "" "v1beta1.external.metrics.k8s.io")) }}
{{- fail "externalMetrics.enabled: the cluster has a provider of external metrics already, such as KEDA, and can have only one. Set externalMetrics.replaceProvider to true if this release is that provider or should replace it" }}
{{- end }}
{{- end }}
# The operator writes caBundle.
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1beta1.external.metrics.k8s.io
  labels:
    {{- $labels | nindent 4 }}
spec:
  group: external.metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  service:
    name: {{ $name | quote }}
    namespace: {{ .Release.Namespace | quote }}
    port: 443
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  selector:
    {{- include "operator.selector" . | nindent 4 }}
  ports:
    - name: https
      port: 443
      targetPort: ext-metrics
---
# The operator writes the CA and the certificate.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- include "operator.rules.externalMetrics" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $wide }}
subjects:
  - kind: ServiceAccount
    name: {{ $account | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
# Lets the operator read the front-proxy CA of the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $wide }}
  namespace: kube-system
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: extension-apiserver-authentication-reader
subjects:
  - kind: ServiceAccount
    name: {{ $account | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
# Lets the HPA controller read the metrics.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $wide }}-reader
  labels:
    {{- $labels | nindent 4 }}
rules:
  {{- include "operator.rules.externalMetricsReader" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $wide }}-reader
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $wide }}-reader
subjects:
  - kind: ServiceAccount
    name: horizontal-pod-autoscaler
    namespace: kube-system
{{- end }}
{{- end }}
