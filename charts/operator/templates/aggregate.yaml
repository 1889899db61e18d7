{{- if and .Values.rbac.create .Values.rbac.aggregate (eq .Values.rbac.scope "cluster") }}
{{- $name := printf "%s-%s" .Release.Namespace (include "operator.name" .) }}
{{- $labels := include "operator.labels" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [myelin.dev]
    resources:
      - natsaccounts
      - natsaccounts/status
      - natsautoscalers
      - natsautoscalers/status
      - natsbackups
      - natsbackups/status
      - natsclusters
      - natsclusters/status
      - natsrestores
      - natsrestores/status
      - natsusers
      - natsusers/status
    verbs: [get, list, watch]
  - apiGroups: [jetstream.nats.io]
    resources:
      - accounts
      - accounts/status
      - consumers
      - consumers/status
      - keyvalues
      - keyvalues/status
      - objectstores
      - objectstores/status
      - streams
      - streams/status
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [myelin.dev]
    resources: [natsautoscalers, natsusers]
    verbs: [create, delete, deletecollection, get, list, patch, update, watch]
  - apiGroups: [jetstream.nats.io]
    resources: [consumers, keyvalues, objectstores, streams]
    verbs: [create, delete, deletecollection, get, list, patch, update, watch]
---
# An Account sends what a Secret holds to servers of its choice, so changing one is as good as reading the Secrets.
# A NatsCluster may name any image and service account, so changing one is for admins of a namespace.
# A NatsAccount sets its own limits and grants access to other namespaces.
# A NatsBackup keeps the messages of every account, and a NatsRestore creates streams in any account.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-admin
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [myelin.dev]
    resources: [natsaccounts, natsbackups, natsclusters, natsclusters/scale, natsrestores]
    verbs: [create, delete, deletecollection, get, list, patch, update, watch]
  - apiGroups: [jetstream.nats.io]
    resources: [accounts]
    verbs: [create, delete, deletecollection, get, list, patch, update, watch]
{{- end }}
