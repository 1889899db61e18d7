# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
{{- if .Values.keep }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
  name: natsautoscalers.myelin.dev
  labels:
    app.kubernetes.io/part-of: myelin
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsAutoscaler
    plural: natsautoscalers
    shortNames:
    - nas
    singular: natsautoscaler
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.scaleTargetRef.name
      name: Target
      type: string
    - jsonPath: .spec.minReplicas
      name: Min
      type: integer
    - jsonPath: .spec.maxReplicas
      name: Max
      type: integer
    - jsonPath: .status.currentReplicas
      name: Replicas
      type: integer
    - jsonPath: .status.desiredReplicas
      name: Desired
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Active")].status
      name: Active
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.wait
      name: Wait
      type: string
    - jsonPath: .status.limitedBy
      name: Limit
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      type: string
    - jsonPath: .status.conditions[?(@.type=="ScalingActive")].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Scales a workload on NATS backlog or traffic.
        properties:
          spec:
            description: Scales a workload on NATS backlog or traffic.
            properties:
              activationInterval:
                default: 2s
                description: How often the sources are polled while the workload is idle.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                type: string
              behavior:
                default:
                  scaleUp:
                    stabilizationWindow: 0s
                    policies:
                    - type: Pods
                      value: 4
                      period: 15s
                    - type: Percent
                      value: 100
                      period: 15s
                    select: Max
                  scaleDown:
                    stabilizationWindow: 300s
                    policies:
                    - type: Percent
                      value: 50
                      period: 60s
                    select: Max
                  tolerancePercent: 10
                description: Limits on the rate of scaling.
                properties:
                  scaleDown:
                    default:
                      stabilizationWindow: 300s
                      policies:
                      - type: Percent
                        value: 50
                        period: 60s
                      select: Max
                    description: Scale-down rules. By default, stabilized over 300s and limited to 50% per 60s.
                    properties:
                      policies:
                        description: Rate limits. Unlimited if empty.
                        items:
                          description: A rate limit.
                          properties:
                            period:
                              description: Length of the period, from 1s to 30m.
                              maxLength: 32
                              pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                              type: string
                            type:
                              description: 'Unit of value: Pods, or Percent of the replicas at the start of the period.'
                              enum:
                              - Pods
                              - Percent
                              type: string
                            value:
                              description: Maximum change per period.
                              format: int32
                              maximum: 10000.0
                              minimum: 1.0
                              type: integer
                          required:
                          - period
                          - type
                          - value
                          type: object
                          x-kubernetes-validations:
                          - message: period must be between 1s and 30m
                            rule: 'self.period.matches(''[hdw]'') ? false : duration(self.period) >= duration(''1s'') && duration(self.period) <= duration(''30m'')'
                        maxItems: 8
                        type: array
                        x-kubernetes-list-type: atomic
                      select:
                        default: Max
                        description: |-
                          Max applies the policy that allows the largest change, Min the smallest. Disabled prevents scaling in
                          this direction.
                        enum:
                        - Max
                        - Min
                        - Disabled
                        type: string
                      stabilizationWindow:
                        default: 0s
                        description: The most conservative recommendation within this window is used.
                        maxLength: 32
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: stabilizationWindow must be at most 1h
                      rule: 'self.stabilizationWindow.matches(''[dw]'') ? false : duration(self.stabilizationWindow) <= duration(''1h'')'
                  scaleUp:
                    default:
                      stabilizationWindow: 0s
                      policies:
                      - type: Pods
                        value: 4
                        period: 15s
                      - type: Percent
                        value: 100
                        period: 15s
                      select: Max
                    description: Scale-up rules. By default, immediate and limited to 4 pods or 100% per 15s, whichever is more.
                    properties:
                      policies:
                        description: Rate limits. Unlimited if empty.
                        items:
                          description: A rate limit.
                          properties:
                            period:
                              description: Length of the period, from 1s to 30m.
                              maxLength: 32
                              pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                              type: string
                            type:
                              description: 'Unit of value: Pods, or Percent of the replicas at the start of the period.'
                              enum:
                              - Pods
                              - Percent
                              type: string
                            value:
                              description: Maximum change per period.
                              format: int32
                              maximum: 10000.0
                              minimum: 1.0
                              type: integer
                          required:
                          - period
                          - type
                          - value
                          type: object
                          x-kubernetes-validations:
                          - message: period must be between 1s and 30m
                            rule: 'self.period.matches(''[hdw]'') ? false : duration(self.period) >= duration(''1s'') && duration(self.period) <= duration(''30m'')'
                        maxItems: 8
                        type: array
                        x-kubernetes-list-type: atomic
                      select:
                        default: Max
                        description: |-
                          Max applies the policy that allows the largest change, Min the smallest. Disabled prevents scaling in
                          this direction.
                        enum:
                        - Max
                        - Min
                        - Disabled
                        type: string
                      stabilizationWindow:
                        default: 0s
                        description: The most conservative recommendation within this window is used.
                        maxLength: 32
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: stabilizationWindow must be at most 1h
                      rule: 'self.stabilizationWindow.matches(''[dw]'') ? false : duration(self.stabilizationWindow) <= duration(''1h'')'
                  tolerancePercent:
                    default: 10
                    description: Deviation from the target, in percent, that causes no scaling.
                    format: int32
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                type: object
              combine:
                default: Max
                description: 'How the sources'' replica counts are combined: Max or Sum.'
                enum:
                - Max
                - Sum
                type: string
              cooldown:
                default: 300s
                description: Time without work before scaling to idleReplicas.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                type: string
              fallback:
                default:
                  afterFailures: 3
                description: Behavior while a source cannot be read.
                properties:
                  afterFailures:
                    default: 3
                    description: Number of consecutive failed polls before the fallback applies.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  replicas:
                    description: Minimum number of replicas during the fallback. Without it, the current number is kept. minReplicas applies in any case.
                    format: int32
                    maximum: 10000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              idleReplicas:
                description: Number of replicas after cooldown has passed without work. Defaults to minReplicas. 0 scales to zero.
                format: int32
                maximum: 10000.0
                minimum: 0.0
                nullable: true
                type: integer
              maxReplicas:
                description: Maximum number of replicas.
                format: int32
                maximum: 10000.0
                minimum: 1.0
                type: integer
              minReplicas:
                default: 1
                description: Minimum number of replicas while there is work.
                format: int32
                maximum: 10000.0
                minimum: 0.0
                type: integer
              paused:
                description: Suspends autoscaling.
                type: boolean
              pausedReplicas:
                description: Number of replicas while paused. Unchanged if omitted.
                format: int32
                maximum: 10000.0
                minimum: 0.0
                nullable: true
                type: integer
              pollInterval:
                default: 5s
                description: How often the sources are polled.
                maxLength: 32
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                type: string
              preferIdlePods:
                description: |-
                  Makes every scale-down remove the pods with the fewest bytes buffered at the servers first, and overwrite their
                  own deletion costs. A client library's buffer is not visible. Pods without a JetStream job go first in any case.
                type: boolean
              scaleTargetRef:
                description: The workload to scale, in this namespace. Immutable once it was found.
                properties:
                  apiVersion:
                    default: apps/v1
                    description: API group and version of the workload.
                    maxLength: 253
                    pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?v[0-9]+((alpha|beta)[0-9]+)?$
                    type: string
                  kind:
                    description: |-
                      Kind of the workload. It needs a scale subresource; custom kinds must be listed in the chart value
                      autoscaler.targets.
                    maxLength: 63
                    pattern: ^[A-Z][A-Za-z0-9]*$
                    type: string
                  name:
                    description: Name of the workload.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - kind
                - name
                type: object
              schedule:
                description: Replica limits for recurring periods. The first active entry applies.
                items:
                  description: Replica limits for a recurring period.
                  properties:
                    cron:
                      description: |-
                        Start of the period, as a five-field cron expression such as `0 8 * * MON-FRI`, or a macro such as
                        `@daily`.
                      maxLength: 256
                      minLength: 6
                      type: string
                    duration:
                      description: Length of the period, at most 31 days.
                      maxLength: 32
                      pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                      type: string
                    maxReplicas:
                      description: Maximum number of replicas during the period.
                      format: int32
                      maximum: 10000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    minReplicas:
                      description: Minimum number of replicas during the period, even without work.
                      format: int32
                      maximum: 10000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    timeZone:
                      description: IANA time zone, such as `Europe/Berlin`. Defaults to UTC.
                      maxLength: 64
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - cron
                  - duration
                  type: object
                  x-kubernetes-validations:
                  - message: a schedule must set minReplicas, maxReplicas or both
                    rule: has(self.minReplicas) || has(self.maxReplicas)
                maxItems: 16
                type: array
                x-kubernetes-list-type: atomic
              sources:
                description: Metric sources.
                items:
                  description: A metric source and how to connect to it.
                  properties:
                    account:
                      description: Name of an Account in this namespace to connect with.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    accountRef:
                      description: Account to connect with, possibly in another namespace that allows it.
                      nullable: true
                      properties:
                        kind:
                          description: The kind of resource that an account reference names.
                          enum:
                          - Account
                          - NatsAccount
                          nullable: true
                          type: string
                        name:
                          description: Name of the resource.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: Namespace of the referenced resource. Defaults to this namespace.
                          maxLength: 63
                          type: string
                      required:
                      - name
                      type: object
                    clusterRef:
                      description: NatsCluster and account to connect to.
                      nullable: true
                      properties:
                        account:
                          description: |-
                            Account in the NatsCluster: one of auth.accounts, the status.accountName of a NatsAccount, or an account
                            in the auth.jwt Secret. Optional if auth.accounts has only one.
                          maxLength: 128
                          type: string
                        name:
                          description: Name of the NatsCluster.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: Namespace of the referenced resource. Defaults to this namespace.
                          maxLength: 63
                          type: string
                      required:
                      - name
                      type: object
                    consumer:
                      description: Scales on a JetStream consumer.
                      nullable: true
                      properties:
                        activationThreshold:
                          default: 0
                          description: The source counts as idle while its backlog is at most this many messages.
                          format: int64
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: integer
                        backlogPerReplica:
                          description: Targets a backlog per replica.
                          nullable: true
                          properties:
                            count:
                              default: PendingAndAckPending
                              description: Pending counts undelivered messages. PendingAndAckPending also counts unacknowledged ones.
                              enum:
                              - PendingAndAckPending
                              - Pending
                              type: string
                            target:
                              description: Target number of messages per replica.
                              format: int64
                              maximum: 1000000000.0
                              minimum: 1.0
                              type: integer
                          required:
                          - target
                          type: object
                        consumer:
                          description: Name of the consumer.
                          maxLength: 255
                          minLength: 1
                          pattern: ^[^.*>/\\\s]+$
                          type: string
                        drainTime:
                          description: Targets a time within which the backlog is processed.
                          nullable: true
                          properties:
                            perReplicaRate:
                              description: Messages per second that one replica processes. Measured under load if omitted.
                              format: int64
                              maximum: 1000000000.0
                              minimum: 1.0
                              nullable: true
                              type: integer
                            target:
                              default: 30s
                              description: Time within which the backlog should be processed.
                              maxLength: 32
                              pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                              type: string
                          type: object
                        pullUtilizationPercent:
                          description: Target percentage of busy replicas. Each idle replica must have exactly one open pull request.
                          format: int32
                          maximum: 100.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        startWithin:
                          description: |-
                            Targets the time within which a worker receives each message. It should be at least twice a pod's start time.
                            If no target is set, it is the consumer's deadline.
                          maxLength: 32
                          nullable: true
                          pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                          type: string
                        stream:
                          description: Name of the stream.
                          maxLength: 255
                          minLength: 1
                          pattern: ^[^.*>/\\\s]+$
                          type: string
                      required:
                      - consumer
                      - stream
                      type: object
                      x-kubernetes-validations:
                      - message: choose at most one of startWithin, backlogPerReplica, drainTime and pullUtilizationPercent
                        rule: '[has(self.startWithin), has(self.backlogPerReplica), has(self.drainTime), has(self.pullUtilizationPercent)].filter(x, x).size() <= 1'
                    queueGroup:
                      description: Scales on a core NATS queue group. Requires clusterRef.
                      nullable: true
                      properties:
                        activation:
                          description: |-
                            NoResponders allows scaling to zero: a message without a subscriber starts the first replica. That message
                            is lost, so senders must retry. Requires Myelin servers.
                          enum:
                          - NoResponders
                          nullable: true
                          type: string
                        messageRatePerMember:
                          description: Target number of messages per second per member.
                          format: int64
                          maximum: 1000000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        pendingBytesPerMember:
                          description: |-
                            Target number of bytes that the servers buffer per member. Most client libraries buffer messages themselves,
                            which keeps this at zero: prefer messageRatePerMember.
                          format: int64
                          maximum: 1000000000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        queue:
                          description: Name of the group.
                          maxLength: 255
                          minLength: 1
                          type: string
                        slowConsumers:
                          description: Adds replicas when members are disconnected as slow consumers.
                          nullable: true
                          properties:
                            window:
                              default: 300s
                              description: Time without a slow consumer before one replica is removed.
                              maxLength: 32
                              pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                              type: string
                          type: object
                          x-kubernetes-validations:
                          - message: window must be between 10s and 1h
                            rule: 'self.window.matches(''[dw]'') ? false : duration(self.window) >= duration(''10s'') && duration(self.window) <= duration(''1h'')'
                        subject:
                          description: The subject exactly as the members subscribe to it.
                          maxLength: 512
                          minLength: 1
                          type: string
                      required:
                      - queue
                      - subject
                      type: object
                      x-kubernetes-validations:
                      - message: choose exactly one of pendingBytesPerMember, messageRatePerMember and slowConsumers
                        rule: '[has(self.pendingBytesPerMember), has(self.messageRatePerMember), has(self.slowConsumers)].filter(x, x).size() == 1'
                    service:
                      description: Scales on the statistics of a NATS micro service.
                      nullable: true
                      properties:
                        activation:
                          description: |-
                            NoResponders allows scaling to zero: a message without a subscriber starts the first replica. That message
                            is lost, so senders must retry. Requires Myelin servers.
                          enum:
                          - NoResponders
                          nullable: true
                          type: string
                        endpoint:
                          description: Counts only this endpoint.
                          maxLength: 255
                          minLength: 1
                          nullable: true
                          type: string
                        name:
                          description: Name of the service.
                          maxLength: 255
                          minLength: 1
                          pattern: ^[A-Za-z0-9_-]+$
                          type: string
                        requestsPerSecond:
                          description: Target number of requests per second per replica.
                          format: int64
                          maximum: 1000000000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        subjects:
                          description: Request subjects that trigger activation. Wildcards are allowed.
                          items:
                            maxLength: 512
                            minLength: 1
                            type: string
                          maxItems: 16
                          minItems: 1
                          type: array
                          x-kubernetes-list-type: atomic
                        utilizationPercent:
                          description: Target percentage of time that a replica spends processing requests.
                          format: int32
                          maximum: 10000.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: choose exactly one of requestsPerSecond and utilizationPercent
                        rule: has(self.requestsPerSecond) != has(self.utilizationPercent)
                      - message: service.activation and service.subjects must be set together
                        rule: has(self.activation) == has(self.subjects)
                    workqueue:
                      description: Scales on the number of messages in a stream.
                      nullable: true
                      properties:
                        activationThreshold:
                          default: 0
                          description: The source counts as idle while its backlog is at most this many messages.
                          format: int64
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: integer
                        filter:
                          description: Counts only messages that match this subject. Wildcards are allowed.
                          maxLength: 512
                          minLength: 1
                          nullable: true
                          type: string
                        stream:
                          description: Name of the stream.
                          maxLength: 255
                          minLength: 1
                          pattern: ^[^.*>/\\\s]+$
                          type: string
                        target:
                          description: Target number of messages per replica.
                          format: int64
                          maximum: 1000000000.0
                          minimum: 1.0
                          type: integer
                      required:
                      - stream
                      - target
                      type: object
                  type: object
                  x-kubernetes-validations:
                  - message: a source must set exactly one of consumer, workqueue, queueGroup and service
                    rule: '[has(self.consumer), has(self.workqueue), has(self.queueGroup), has(self.service)].filter(x, x).size() == 1'
                  - message: a source must set exactly one of clusterRef, accountRef and account
                    rule: '[has(self.clusterRef), has(self.accountRef), has(self.account)].filter(x, x).size() == 1'
                  - message: a queueGroup is read through the system account, so it needs a clusterRef
                    rule: '!has(self.queueGroup) || has(self.clusterRef)'
                  - message: activation reads message counts through the system account, so it needs a clusterRef
                    rule: '!has(self.service) || !has(self.service.activation) || has(self.clusterRef)'
                maxItems: 8
                minItems: 1
                type: array
                x-kubernetes-list-type: atomic
            required:
            - maxReplicas
            - scaleTargetRef
            - sources
            type: object
            x-kubernetes-validations:
            - message: minReplicas must not be above maxReplicas
              rule: self.minReplicas <= self.maxReplicas
            - message: idleReplicas must not be above minReplicas
              rule: '!has(self.idleReplicas) || self.idleReplicas <= self.minReplicas'
            - message: 'queue groups and services lose requests at zero replicas: set minReplicas and idleReplicas to 1 or more, or activation: NoResponders on each of them'
              rule: (self.minReplicas > 0 && (!has(self.idleReplicas) || self.idleReplicas > 0)) || self.sources.all(s, has(s.consumer) || has(s.workqueue) || (has(s.queueGroup) && has(s.queueGroup.activation)) || (has(s.service) && has(s.service.activation)))
            - message: pollInterval must be between 1s and 5m
              rule: 'self.pollInterval.matches(''[hdw]'') ? false : duration(self.pollInterval) >= duration(''1s'') && duration(self.pollInterval) <= duration(''5m'')'
            - message: activationInterval must be between 1s and 30s
              rule: 'self.activationInterval.matches(''[hdw]'') ? false : duration(self.activationInterval) >= duration(''1s'') && duration(self.activationInterval) <= duration(''30s'')'
            - message: preferIdlePods requires a Deployment or ReplicaSet as the target
              rule: '!has(self.preferIdlePods) || !self.preferIdlePods || (self.scaleTargetRef.apiVersion == ''apps/v1'' && self.scaleTargetRef.kind in [''Deployment'', ''ReplicaSet''])'
            - message: preferIdlePods reads connections through the system account, so it needs a source with a clusterRef
              rule: '!has(self.preferIdlePods) || !self.preferIdlePods || self.sources.exists(s, has(s.clusterRef))'
            - message: 'schedule: minReplicas must not be above maxReplicas'
              rule: '!has(self.schedule) || self.schedule.all(s, !has(s.maxReplicas) || !has(s.minReplicas) || s.minReplicas <= s.maxReplicas)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the autoscaler.
            nullable: true
            properties:
              conditions:
                description: Status conditions.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              currentReplicas:
                description: Current number of replicas of the workload.
                format: int32
                nullable: true
                type: integer
              desiredReplicas:
                description: Desired number of replicas.
                format: int32
                nullable: true
                type: integer
              lastActiveTime:
                description: When a source last had work.
                format: date-time
                nullable: true
                type: string
              lastHandledReconcileAt:
                description: The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
                nullable: true
                type: string
              lastScaleTime:
                description: When the number of replicas was last changed.
                format: date-time
                nullable: true
                type: string
              limitedBy:
                description: What keeps the replicas from following the load, such as `MaxReplicas` or `FailingJobs`.
                nullable: true
                type: string
              message:
                description: What needs attention. Absent if nothing does.
                type: string
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
              recentScales:
                description: Recent scaling events, oldest first. They keep the rate limits valid across operator restarts.
                items:
                  description: A scaling event.
                  properties:
                    by:
                      description: Change in replicas. Negative for a scale-down.
                      format: int32
                      type: integer
                    time:
                      description: Time of the change.
                      format: date-time
                      type: string
                  required:
                  - by
                  - time
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              sources:
                description: The latest reading of each source.
                items:
                  description: The latest reading of a source.
                  properties:
                    desired:
                      description: Number of replicas that this source recommends.
                      format: int32
                      nullable: true
                      type: integer
                    error:
                      description: Why the source cannot be read.
                      nullable: true
                      type: string
                    lastRead:
                      description: When the source was last read.
                      format: date-time
                      nullable: true
                      type: string
                    name:
                      description: Description of the source.
                      type: string
                    rate:
                      description: Incoming messages or requests per second.
                      format: int64
                      nullable: true
                      type: integer
                    serviceRate:
                      description: Measured messages per second per replica. Omitted if it rounds to zero.
                      format: int64
                      nullable: true
                      type: integer
                    timePerMessage:
                      description: Measured time that one replica needs per message.
                      nullable: true
                      type: string
                    usefulReplicas:
                      description: |-
                        Number of replicas beyond which the consumer's ordering keys or `max_ack_pending` leave additional ones
                        idle. `max_ack_pending` caps `desired` only with `startWithin`.
                      format: int32
                      nullable: true
                      type: integer
                    value:
                      description: Metric value, in messages, bytes or percent depending on the source.
                      format: int64
                      nullable: true
                      type: integer
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-type: atomic
              wait:
                description: How long the oldest message has waited for a worker. Only consumers and work queues on Myelin report it.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: NatsAutoscaler
        type: object
        x-kubernetes-validations:
        - message: 'scaleTargetRef cannot change once the target was found: restore the old value, or create a new NatsAutoscaler'
          rule: has(oldSelf.status) && !has(oldSelf.status.desiredReplicas) && has(oldSelf.status.conditions) || self.spec.scaleTargetRef == oldSelf.spec.scaleTargetRef
    served: true
    storage: true
    subresources:
      status: {}
