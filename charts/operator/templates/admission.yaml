{{- /* What no server takes is refused when it is applied, rather than told in the status. The operator checks the same and more; so nothing
       depends on this. Left alone is what changes no spec: objects that are wrong already can be labelled, reported on and deleted. */ -}}
{{- if and .Values.admission.enabled .Values.compat.jetstreamGroup.enabled }}
{{- $name := printf "%s-%s" .Release.Namespace (include "operator.name" .) }}
{{- $labels := include "operator.labels" . }}
{{- $connection := list
  (list "[has(variables.spec.clusterRef), has(variables.spec.accountRef), has(variables.spec.account) && variables.spec.account != ''].filter(x, x).size() < 2"
        "set only one of clusterRef, accountRef and account")
  (list "!has(variables.spec.clusterRef) || !has(variables.spec.servers) || variables.spec.servers.size() == 0"
        "clusterRef and servers are mutually exclusive: remove one")
}}
{{- $reserved := list
  (list "!has(variables.spec.metadata) || variables.spec.metadata.all(key, !key.startsWith('myelin.dev/') && !key.startsWith('_nats.'))"
        "metadata: names that begin with myelin.dev/ and _nats. are reserved: choose others")
}}
{{- $rules := dict
  "streams" (concat $connection $reserved (list
    (list "has(variables.spec.name) && variables.spec.name != ''" "name the stream: set name")
    (list "!has(variables.spec.mirror) || !has(variables.spec.subjects) || variables.spec.subjects.size() == 0"
          "a mirror has no subjects of its own: remove subjects, or use sources")
    (list "!has(variables.spec.mirror) || !has(variables.spec.sources) || variables.spec.sources.size() == 0"
          "a stream is a mirror or has sources: remove one of them")
    (list "!variables.spec.discardPerSubject || (variables.spec.discard == 'new' && variables.spec.maxMsgsPerSubject > 0)"
          "discardPerSubject needs discard: new, and maxMsgsPerSubject above 0")
    (list "!variables.spec.denyPurge || !variables.spec.allowRollup" "allowRollup removes messages, which denyPurge forbids: remove one of them")
    (list "!variables.spec.allowMsgCounter || ((!has(variables.spec.retention) || variables.spec.retention == 'limits') && variables.spec.discard == 'old' && !variables.spec.allowMsgTtl && !variables.spec.allowMsgSchedules)"
          "allowMsgCounter needs retention: limits and discard: old, and excludes allowMsgTtl and allowMsgSchedules")
    (list "!variables.spec.allowMsgSchedules || variables.spec.discard == 'old'" "allowMsgSchedules needs discard: old")
    (list "variables.spec.persistMode != 'async' || ((!has(variables.spec.storage) || variables.spec.storage == 'file') && (!has(variables.spec.replicas) || variables.spec.replicas == 1) && !variables.spec.allowAtomicPublish)"
          "persistMode: async needs storage: file and one replica, and excludes allowAtomicPublish")
  ))
  "consumers" (concat $connection $reserved (list
    (list "has(variables.spec.streamName) && variables.spec.streamName != ''" "name the stream of the consumer: set streamName")
    (list "(has(variables.spec.durableName) && variables.spec.durableName != '') || (has(variables.spec.name) && variables.spec.name != '')"
          "name the consumer: set durableName")
    (list "!has(variables.spec.filterSubject) || variables.spec.filterSubject == '' || !has(variables.spec.filterSubjects) || variables.spec.filterSubjects.size() == 0"
          "filterSubjects cannot be combined with filterSubject: list all subjects in filterSubjects")
    (list "variables.spec.deliverPolicy != 'byStartSequence' || (has(variables.spec.optStartSeq) && variables.spec.optStartSeq > 0)"
          "deliverPolicy: byStartSequence needs optStartSeq")
    (list "variables.spec.deliverPolicy != 'byStartTime' || (has(variables.spec.optStartTime) && variables.spec.optStartTime != '')"
          "deliverPolicy: byStartTime needs optStartTime")
  ))
  "keyvalues" (concat $connection $reserved (list
    (list "has(variables.spec.bucket) && variables.spec.bucket.matches('^[A-Za-z0-9_-]{1,240}$')"
          "bucket: write 1 to 240 letters, digits, _ and -")
    (list "!has(variables.spec.history) || (variables.spec.history >= 0 && variables.spec.history <= 64)"
          "history must be between 1 and 64")
  ))
  "objectstores" (concat $connection $reserved (list
    (list "has(variables.spec.bucket) && variables.spec.bucket.matches('^[A-Za-z0-9_-]{1,240}$')"
          "bucket: write 1 to 240 letters, digits, _ and -")
  ))
}}
{{- range $resource, $checks := $rules }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}-{{ $resource }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [jetstream.nats.io]
        apiVersions: [v1beta2]
        operations: [CREATE, UPDATE]
        resources: [{{ $resource }}]
  matchConditions:
    - name: spec-is-new
      expression: "!has(object.metadata.deletionTimestamp) && (request.operation == 'CREATE' || object.spec != oldObject.spec)"
  variables:
    - name: spec
      expression: object.spec
  validations:
    {{- range $checks }}
    - expression: {{ index . 0 | quote }}
      message: {{ index . 1 | quote }}
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}-{{ $resource }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}-{{ $resource }}
  validationActions: [Deny]
  {{- with $.Values.watch.namespaces }}
  matchResources:
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
