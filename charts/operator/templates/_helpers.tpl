{{- /* Names and labels that several templates share. */ -}}
{{- define "operator.name" -}}
{{- if contains "operator" .Release.Name -}}
{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else -}}
{{ printf "%s-operator" .Release.Name | trunc 50 | trimSuffix "-" }}
{{- end -}}
{{- end -}}

{{- /* A Service name must start with a letter and has at most 63 characters. */ -}}
{{- define "operator.serviceName" -}}
{{ regexReplaceAll "^([0-9])" (include "operator.name" . | replace "." "-") "m${1}" }}
{{- end -}}

{{- define "operator.externalMetricsName" -}}
{{ include "operator.serviceName" . | trunc 46 | trimSuffix "-" }}-external-metrics
{{- end -}}

{{- /* OpenShift assigns ids from the namespace's range and rejects the image's default id. */ -}}
{{- define "operator.podSecurityContext" -}}
{{- $context := deepCopy (.Values.podSecurityContext | default dict) -}}
{{- $mode := toString .Values.openshift -}}
{{- if or (eq $mode "true") (and (ne $mode "false") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- range list "runAsUser" "runAsGroup" -}}
{{- if eq (toString (get $context .)) "65532" }}{{ $_ := unset $context . }}{{ end -}}
{{- end -}}
{{- end -}}
{{ toYaml $context }}
{{- end -}}

{{- define "operator.selector" -}}
app.kubernetes.io/name: myelin-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "operator.labels" -}}
{{ include "operator.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/part-of: myelin
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "operator.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "operator.name" .) }}
{{- else -}}
{{ .Values.serviceAccount.name | default "default" }}
{{- end -}}
{{- end -}}

{{- define "operator.image" -}}
{{- with .Values.image -}}
{{- if .digest -}}
{{ .repository }}@{{ .digest }}
{{- else -}}
{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "operator.env" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: POD_NAMESPACE
  valueFrom:
    fieldRef:
      fieldPath: metadata.namespace
- name: POD_UID
  valueFrom:
    fieldRef:
      fieldPath: metadata.uid
{{- end -}}

{{- /* Rights to scale the further kinds that the values name. */ -}}
{{- define "operator.rules.targets" -}}
{{- range .Values.autoscaler.targets }}
- apiGroups:
  - {{ .group | quote }}
  resources:
  - {{ printf "%s/scale" .resource | quote }}
  verbs:
  - get
  - patch
{{- end }}
{{- end }}
