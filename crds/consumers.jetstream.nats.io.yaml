# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: consumers.jetstream.nats.io
spec:
  group: jetstream.nats.io
  names:
    categories:
    - nats
    - jetstream
    kind: Consumer
    plural: consumers
    shortNames:
    - jsc
    singular: consumer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The current state of the consumer.
      jsonPath: .status.conditions[?(@.type == 'Ready')].reason
      name: State
      type: string
    - description: The name of the JetStream Stream.
      jsonPath: .spec.streamName
      name: Stream
      type: string
    - description: The name of the JetStream Consumer.
      jsonPath: .spec.durableName
      name: Consumer
      type: string
    - description: The ack policy.
      jsonPath: .status.config.ackPolicy
      name: Ack Policy
      type: string
    - jsonPath: .status.state.pending
      name: Pending
      type: integer
    - jsonPath: .status.state.ackPending
      name: Ack Pending
      type: integer
    - jsonPath: .status.state.problem
      name: Problem
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      type: string
    - jsonPath: .status.cluster.leader
      name: Leader
      priority: 1
      type: string
    name: v1beta2
    schema:
      openAPIV3Schema:
        description: A durable consumer of a stream.
        properties:
          spec:
            default: {}
            description: A durable consumer of a stream.
            properties:
              account:
                description: Name of an Account in this namespace to connect with.
                pattern: ^[^.*>]*$
                type: string
              accountRef:
                description: |-
                  Account or NatsAccount to connect with, possibly in another namespace that allows it. Alternative to
                  account.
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
              ackPolicy:
                description: |-
                  How messages are acknowledged: none, all (an ack covers earlier messages), explicit (each message) or
                  flow_control. flowControl is an alias of flow_control. If omitted, a new consumer has explicit, and an existing one
                  keeps its policy.
                enum:
                - none
                - all
                - explicit
                - flowControl
                - flow_control
                nullable: true
                type: string
              ackWait:
                default: 1ns
                description: How long to wait for an ack before redelivering. The default of 1ns, inherited from NACK, means 30s.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              adoptionPolicy:
                default: Adopt
                description: |-
                  Whether to take over an existing, unmanaged stream or consumer of this name: Adopt, IfMatching (only
                  if it matches the spec) or Never.
                enum:
                - Adopt
                - IfMatching
                - Never
                type: string
              backoff:
                description: Ack wait for each successive delivery. Overrides ackWait, unless nakPolicy is set.
                items:
                  maxLength: 64
                  type: string
                  x-kubernetes-validations:
                  - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                    rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
                maxItems: 10000
                type: array
              clusterRef:
                description: NatsCluster to connect to. Alternative to servers and credentials.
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
              connectTimeout:
                description: Connection timeout. Defaults to 5s.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              creds:
                default: ''
                description: |-
                  Path of a credentials file in the operator pod, inside this namespace's directory of a credential
                  root.
                type: string
              deadLetterSubject:
                description: |-
                  Subject that receives messages that the consumer gives up on. Requires Myelin servers and ackPolicy
                  explicit.
                type: string
              deadline:
                description: |-
                  How long a message may wait for a worker, such as 30s or 26h. Health checks, alerts and NatsAutoscalers use
                  it. Requires Myelin servers.
                maxLength: 64
                nullable: true
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              deletionPolicy:
                description: |-
                  Retain or Delete the stream or consumer when this resource is deleted. Defaults to the chart value
                  defaults.deletionPolicy, which is Retain. preventDelete forces Retain.
                enum:
                - Retain
                - Delete
                nullable: true
                type: string
              deletionProtection:
                default: None
                description: |-
                  NonEmpty blocks deletionPolicy Delete and updateStrategy Recreate while a stream has messages or a consumer has
                  pending messages.
                enum:
                - None
                - NonEmpty
                type: string
              deliverGroup:
                description: Queue group of a push consumer.
                type: string
              deliverPolicy:
                default: all
                description: Where in the stream delivery starts.
                enum:
                - all
                - last
                - new
                - byStartSequence
                - byStartTime
                - lastPerSubject
                type: string
              deliverSubject:
                description: Delivery subject of a push consumer. Omit it for a pull consumer.
                type: string
              description:
                description: Free-form description.
                type: string
              driftPolicy:
                description: |-
                  How to handle changes made directly on the server: Correct (the default), Report or Ignore.
                  preventUpdate turns Correct into Report.
                enum:
                - Correct
                - Report
                - Ignore
                nullable: true
                type: string
              durableName:
                description: Name of the consumer.
                minLength: 1
                pattern: ^[^.*>]+$
                type: string
              fairnessKey:
                description: |-
                  Shares the workers evenly between the values of this key: `subject`, or subject tokens such as `tokens:2`.
                  Jobs that wait for a retry then hold up only their own key. Requires Myelin servers and ackPolicy explicit.
                type: string
              filterSubject:
                description: Delivers only messages that match this subject.
                type: string
              filterSubjects:
                description: Delivers only messages that match one of these subjects.
                items:
                  type: string
                type: array
              flowControl:
                default: false
                description: Enables flow control for a push consumer.
                type: boolean
              headersOnly:
                default: false
                description: Delivers headers without the payload.
                type: boolean
              heartbeatInterval:
                description: Idle heartbeat interval of a push consumer.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              inactiveThreshold:
                description: Idle time after which the server deletes the consumer.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              jsDomain:
                description: JetStream domain to manage.
                type: string
              keyRules:
                description: Priorities, weights and limits for the values of fairnessKey. The first rule that matches a key applies.
                items:
                  description: The priority, weight and limits of each fairness key that a pattern matches.
                  properties:
                    backlog:
                      description: Maximum number of unfinished jobs. The stream refuses further publishes of the key.
                      format: int64
                      maximum: 1000000000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    burst:
                      description: Number of attempts that may start at once after a pause. Defaults to one second of the rate.
                      format: int64
                      maximum: 1000000.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    pattern:
                      description: A subject filter for the key's tokens, such as `acme`, `urgent.*` or `>`.
                      maxLength: 256
                      minLength: 1
                      type: string
                    priority:
                      description: Keys with a higher priority go first. Defaults to 0.
                      format: int64
                      maximum: 1000.0
                      minimum: -1000.0
                      nullable: true
                      type: integer
                    rate:
                      description: Maximum rate of attempts, such as `10/s`, `0.5/s` or `30/m`. A number is per second.
                      maximum: 1000000.0
                      minimum: 1.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    running:
                      description: Maximum number of unanswered jobs. Waiting retries do not count. 0 pauses the key.
                      format: int64
                      maximum: 1000000000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    weight:
                      description: The key's share of the workers while others of its priority wait. Defaults to 1.
                      format: int64
                      maximum: 1000.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                  required:
                  - pattern
                  type: object
                maxItems: 1000
                type: array
              maxAckPending:
                description: Maximum number of unacknowledged messages.
                format: int64
                nullable: true
                type: integer
              maxAckPendingPerSubject:
                description: |-
                  Maximum number of unacknowledged messages per subject, or per key with orderingKey, where it defaults
                  to 1. Requires Myelin servers.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              maxDeliver:
                description: Maximum number of deliveries per message. -1 is unlimited.
                format: int64
                minimum: -1.0
                nullable: true
                type: integer
              maxRequestBatch:
                description: Maximum batch size of a pull request.
                format: int64
                nullable: true
                type: integer
              maxRequestExpires:
                description: Maximum expiry of a pull request.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              maxRequestMaxBytes:
                description: Maximum bytes of a pull request.
                format: int64
                nullable: true
                type: integer
              maxWaiting:
                description: Maximum number of waiting pull requests.
                format: int64
                nullable: true
                type: integer
              memStorage:
                default: false
                description: Keeps the consumer's state in memory.
                type: boolean
              metadata:
                additionalProperties:
                  type: string
                description: Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems.
                type: object
              mode:
                default: Manage
                description: Manage applies the spec to the server. Observe only reports status.
                enum:
                - Manage
                - Observe
                type: string
              nakPolicy:
                description: What a NAK without a delay waits for.
                enum:
                - backoff
                nullable: true
                type: string
              name:
                description: Alias of durableName.
                pattern: ^[^.*>]*$
                type: string
              nkey:
                default: ''
                description: Path of an NKey seed file in the operator pod, inside this namespace's directory of a credential root.
                type: string
              optStartSeq:
                description: First sequence to deliver, with deliverPolicy byStartSequence.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              optStartTime:
                description: Start time in RFC 3339 format, with deliverPolicy byStartTime.
                type: string
              orderingKey:
                description: |-
                  Messages with the same key are processed one at a time and in order: `subject`, subject tokens such as
                  `tokens:2,3`, or a header such as `header:Order-Id`. Changing it needs updateStrategy Recreate. Requires
                  Myelin servers and ackPolicy explicit.
                type: string
              pauseUntil:
                default: ''
                description: Pauses delivery until this time, in RFC 3339 format.
                type: string
              pinnedTtl:
                default: ''
                description: How long an idle client stays pinned.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              preservePosition:
                default: true
                description: With updateStrategy Recreate, resumes after the ack floor instead of starting over.
                type: boolean
              preventDelete:
                default: false
                description: Keeps the stream or consumer on the server when this resource is deleted.
                type: boolean
              preventUpdate:
                default: false
                description: Never updates the stream or consumer after creating it.
                type: boolean
              priorityGroups:
                description: Names of the priority groups.
                items:
                  type: string
                type: array
              priorityPolicy:
                default: ''
                description: 'Priority policy for pull requests: none, overflow, pinned_client or prioritized.'
                type: string
              rateLimitBps:
                description: Maximum delivery rate of a push consumer, in bits per second.
                format: int64
                nullable: true
                type: integer
              recreatePolicy:
                description: |-
                  Whether to create a stream or consumer again after it has vanished from the server: Always (the default) or
                  Never. A recreated stream is empty.
                enum:
                - Always
                - Never
                nullable: true
                type: string
              replayPolicy:
                default: instant
                description: instant delivers as fast as possible. original keeps the intervals at which messages were published.
                enum:
                - instant
                - original
                type: string
              replicas:
                description: Number of replicas. Inherited from the stream if 0 or omitted.
                format: int64
                nullable: true
                type: integer
              requestTimeout:
                description: Timeout of JetStream API requests. Defaults to 10s.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              sampleFreq:
                description: Percentage of acks to report as metric events.
                type: string
              servers:
                default: []
                description: Server URLs, such as `nats://nats.my-namespace.svc:4222`.
                items:
                  type: string
                type: array
              streamName:
                description: Name of the stream. Immutable.
                type: string
              tls:
                description: TLS certificate files in the operator pod.
                nullable: true
                properties:
                  clientCert:
                    description: Path of the client certificate.
                    type: string
                  clientKey:
                    description: Path of the private key.
                    type: string
                  rootCas:
                    description: Paths of CA certificates.
                    items:
                      type: string
                    type: array
                type: object
              tlsFirst:
                default: false
                description: Performs the TLS handshake before the server sends INFO.
                type: boolean
              updateStrategy:
                default: InPlace
                description: |-
                  How to apply changes to immutable settings. InPlace refuses them. Recreate deletes and recreates the
                  stream or consumer, losing its data. RecreateIfEmpty does so only if it is empty.
                enum:
                - InPlace
                - Recreate
                - RecreateIfEmpty
                type: string
            type: object
          status:
            default:
              observedGeneration: -1
            description: Status of a Consumer.
            nullable: true
            properties:
              cluster:
                description: Leader and replica health.
                nullable: true
                properties:
                  leader:
                    description: Name of the leader.
                    type: string
                  peers:
                    description: The followers.
                    items:
                      description: A follower.
                      properties:
                        current:
                          default: false
                          description: Whether the replica is up to date.
                          type: boolean
                        lag:
                          default: 0
                          description: Number of log entries that the replica is behind.
                          format: int64
                          type: integer
                        name:
                          default: ''
                          description: Name of the server.
                          type: string
                        offline:
                          default: false
                          description: Whether the server is offline.
                          type: boolean
                      type: object
                    type: array
                type: object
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
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              config:
                description: The server's values of the settings that the spec can omit.
                nullable: true
                properties:
                  ackPolicy:
                    description: Ack policy of a consumer.
                    nullable: true
                    type: string
                  history:
                    description: Number of revisions per key of a key-value bucket.
                    format: int64
                    nullable: true
                    type: integer
                  replicas:
                    description: Number of replicas of a stream or bucket.
                    format: int64
                    nullable: true
                    type: integer
                  retention:
                    description: Retention policy of a stream.
                    nullable: true
                    type: string
                  storage:
                    description: Storage type of a stream or bucket.
                    nullable: true
                    type: string
                type: object
              consumerName:
                description: Name of the consumer.
                type: string
              created:
                description: Creation time on the server.
                format: date-time
                nullable: true
                type: string
              lastAppliedHash:
                description: Hash of the configuration that was last applied.
                type: string
              lastError:
                description: Error of the last reconcile. Cleared on success.
                type: string
              lastHandledReconcileAt:
                description: The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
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
              plan:
                description: The change that is pending or was not applied.
                nullable: true
                properties:
                  action:
                    description: '`Create`, `Update`, `Recreate`, `Adopt`, `Pause`, `Resume` or `None`.'
                    type: string
                  changes:
                    description: 'Differences, each as `field: current -> desired`.'
                    items:
                      type: string
                    type: array
                  reason:
                    description: Why the change is needed, or why it is not applied.
                    type: string
                type: object
              resumeAt:
                description: Sequence at which the consumer resumes after being recreated.
                format: int64
                nullable: true
                type: integer
              server:
                description: The server that the operator is connected to.
                nullable: true
                properties:
                  apiLevel:
                    default: 0
                    description: JetStream API level.
                    format: int64
                    type: integer
                  cluster:
                    description: NATS cluster name.
                    type: string
                  name:
                    description: Server name.
                    type: string
                  version:
                    description: Server version.
                    type: string
                type: object
              state:
                description: Delivery statistics, refreshed about once a minute.
                nullable: true
                properties:
                  ackFloor:
                    default: 0
                    description: Stream sequence up to which all messages are acknowledged.
                    format: int64
                    type: integer
                  ackPending:
                    default: 0
                    description: Number of delivered, unacknowledged messages.
                    format: int64
                    type: integer
                  delivered:
                    default: 0
                    description: Last delivered stream sequence.
                    format: int64
                    type: integer
                  paused:
                    default: false
                    description: Whether delivery is paused.
                    type: boolean
                  pending:
                    default: 0
                    description: Number of messages not yet delivered.
                    format: int64
                    type: integer
                  pinnedClient:
                    description: Id of the pinned client.
                    type: string
                  problem:
                    description: Kind of the worst problem that the server reports, if any.
                    type: string
                  problemDetail:
                    description: Description of that problem.
                    type: string
                  pushBound:
                    default: false
                    description: Whether the delivery subject has a subscriber.
                    type: boolean
                  redelivered:
                    default: 0
                    description: Number of unacknowledged messages that were redelivered.
                    format: int64
                    type: integer
                  waiting:
                    default: 0
                    description: Number of waiting pull requests.
                    format: int64
                    type: integer
                type: object
              streamName:
                description: Name of the stream.
                type: string
            type: object
        title: Consumer
        type: object
        x-kubernetes-validations:
        - message: 'streamName cannot change: restore it, or create a new Consumer'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || !has(oldSelf.spec.streamName) || (has(self.spec.streamName) && self.spec.streamName == oldSelf.spec.streamName)
        - message: 'durableName cannot change: restore it, or create a new Consumer'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || !has(oldSelf.spec.durableName) || (has(self.spec.durableName) && self.spec.durableName == oldSelf.spec.durableName)
        - message: 'name cannot change: restore it, or create a new Consumer'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || !has(oldSelf.spec.name) || (has(self.spec.name) && self.spec.name == oldSelf.spec.name)
        - message: 'deliverPolicy, ackPolicy, replayPolicy and memStorage cannot change in place: restore them, or set updateStrategy to Recreate'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || (has(oldSelf.status) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan)) && (!has(self.spec.updateStrategy) || self.spec.updateStrategy == 'InPlace')) || (has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || ((!has(self.spec.deliverPolicy) || !has(oldSelf.spec.deliverPolicy) || self.spec.deliverPolicy == oldSelf.spec.deliverPolicy) && (!has(self.spec.ackPolicy) || !has(oldSelf.spec.ackPolicy) || self.spec.ackPolicy == oldSelf.spec.ackPolicy || (self.spec.ackPolicy.startsWith('flow') && oldSelf.spec.ackPolicy.startsWith('flow'))) && (!has(self.spec.replayPolicy) || !has(oldSelf.spec.replayPolicy) || self.spec.replayPolicy == oldSelf.spec.replayPolicy) && (!has(self.spec.memStorage) || !has(oldSelf.spec.memStorage) || self.spec.memStorage == oldSelf.spec.memStorage))
    served: true
    storage: true
    subresources:
      status: {}
  - name: v1beta1
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: false
    storage: false
