# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: keyvalues.jetstream.nats.io
spec:
  group: jetstream.nats.io
  names:
    categories:
    - nats
    - jetstream
    kind: KeyValue
    plural: keyvalues
    shortNames:
    - kv
    singular: keyvalue
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The current state of the KV Store.
      jsonPath: .status.conditions[?(@.type == 'Ready')].reason
      name: State
      type: string
    - description: The name of the KV Store.
      jsonPath: .spec.bucket
      name: KV Store Name
      type: string
    - jsonPath: .status.bucket.values
      name: Values
      type: integer
    - jsonPath: .status.bucket.bytes
      name: Bytes
      type: integer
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
        description: A JetStream key-value bucket.
        properties:
          spec:
            default: {}
            description: A JetStream key-value bucket.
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
              bucket:
                description: Name of the bucket.
                type: string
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
              compression:
                description: Compresses stored data.
                type: boolean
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
              history:
                description: |-
                  Number of revisions kept per key, from 1 to 64. If omitted, a new bucket keeps one, and an existing one keeps
                  its setting.
                format: int64
                nullable: true
                type: integer
              jsDomain:
                description: JetStream domain to manage.
                type: string
              limitMarkerTtl:
                description: How long a delete marker remains after a key expires, as a duration or in nanoseconds.
                nullable: true
                x-kubernetes-int-or-string: true
              maxAge:
                description: Alias of ttl.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              maxBytes:
                description: Maximum size of the bucket, in bytes or as a quantity such as 10Gi.
                nullable: true
                x-kubernetes-int-or-string: true
              maxValueSize:
                description: Maximum size of a value in bytes.
                format: int64
                nullable: true
                type: integer
              metadata:
                additionalProperties:
                  type: string
                description: |-
                  Custom metadata. Keys that start with myelin.dev/ or _nats. are reserved, except myelin.dev/intended-problems,
                  myelin.dev/accepted-loss and myelin.dev/direct-gets: with the value replicas, followers answer direct gets too.
                type: object
              mirror:
                description: Bucket to mirror.
                nullable: true
                properties:
                  consumer:
                    description: Existing consumer to read through.
                    nullable: true
                    properties:
                      deliverSubject:
                        description: Delivery subject of the consumer.
                        type: string
                      name:
                        description: Name of the consumer.
                        type: string
                    type: object
                  externalApiPrefix:
                    description: JetStream API prefix of a stream in another account or domain.
                    type: string
                  externalDeliverPrefix:
                    description: Delivery subject prefix for a stream in another account or domain.
                    type: string
                  filterSubject:
                    description: Copies only messages that match this subject.
                    type: string
                  name:
                    description: Name of the stream.
                    type: string
                  optStartSeq:
                    description: First sequence to copy.
                    format: int64
                    nullable: true
                    type: integer
                  optStartTime:
                    description: Time of the first message to copy, in RFC 3339 format.
                    type: string
                  subjectTransforms:
                    description: Subject filters and the transforms applied to matching messages.
                    items:
                      description: A subject transform.
                      properties:
                        dest:
                          description: Destination subject pattern.
                          type: string
                        source:
                          description: Subjects to match.
                          type: string
                      type: object
                    type: array
                type: object
              mode:
                default: Manage
                description: Manage applies the spec to the server. Observe only reports status.
                enum:
                - Manage
                - Observe
                type: string
              nkey:
                default: ''
                description: Path of an NKey seed file in the operator pod, inside this namespace's directory of a credential root.
                type: string
              placement:
                description: Constraints on the servers that hold the replicas. Changing them moves the data.
                nullable: true
                properties:
                  cluster:
                    description: Name of the NATS cluster to place replicas in.
                    type: string
                  tags:
                    description: Tags that a server must have to hold a replica.
                    items:
                      type: string
                    type: array
                type: object
              preventDelete:
                default: false
                description: Keeps the stream or consumer on the server when this resource is deleted.
                type: boolean
              preventUpdate:
                default: false
                description: Never updates the stream or consumer after creating it.
                type: boolean
              recreatePolicy:
                description: |-
                  Whether to create a stream or consumer again after it has vanished from the server: Always (the default) or
                  Never. A recreated stream is empty.
                enum:
                - Always
                - Never
                nullable: true
                type: string
              replicas:
                description: |-
                  Number of replicas, from 1 to 5. Can be changed in place. If omitted, a new bucket gets one for each server, up to
                  three, and an existing one keeps its number.
                format: int64
                maximum: 5.0
                minimum: 1.0
                nullable: true
                type: integer
              republish:
                description: Republishes every change to another subject.
                nullable: true
                properties:
                  destination:
                    description: Destination subject pattern.
                    type: string
                  headersOnly:
                    description: Republishes headers without the payload.
                    type: boolean
                  headers_only:
                    description: Alias of headersOnly.
                    type: boolean
                  source:
                    description: Subjects to republish.
                    type: string
                type: object
              requestTimeout:
                description: Timeout of JetStream API requests. Defaults to 10s.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
              servers:
                default: []
                description: Server URLs, such as `nats://nats.my-namespace.svc:4222`.
                items:
                  type: string
                type: array
              sources:
                description: Buckets to copy values from.
                items:
                  description: A stream to copy messages from.
                  properties:
                    consumer:
                      description: Existing consumer to read through.
                      nullable: true
                      properties:
                        deliverSubject:
                          description: Delivery subject of the consumer.
                          type: string
                        name:
                          description: Name of the consumer.
                          type: string
                      type: object
                    externalApiPrefix:
                      description: JetStream API prefix of a stream in another account or domain.
                      type: string
                    externalDeliverPrefix:
                      description: Delivery subject prefix for a stream in another account or domain.
                      type: string
                    filterSubject:
                      description: Copies only messages that match this subject.
                      type: string
                    name:
                      description: Name of the stream.
                      type: string
                    optStartSeq:
                      description: First sequence to copy.
                      format: int64
                      nullable: true
                      type: integer
                    optStartTime:
                      description: Time of the first message to copy, in RFC 3339 format.
                      type: string
                    subjectTransforms:
                      description: Subject filters and the transforms applied to matching messages.
                      items:
                        description: A subject transform.
                        properties:
                          dest:
                            description: Destination subject pattern.
                            type: string
                          source:
                            description: Subjects to match.
                            type: string
                        type: object
                      type: array
                  type: object
                type: array
              storage:
                description: 'Storage type: file or memory. If omitted, a new stream or bucket is in files, and an existing one keeps its type.'
                enum:
                - file
                - memory
                nullable: true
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
              ttl:
                description: Maximum age of a value. Unlimited if omitted.
                maxLength: 64
                type: string
                x-kubernetes-validations:
                - message: write a duration with the units ns, us, ms, s, m, h, d or w, such as 30s, 1h30m or 7d
                  rule: self.matches(r'^$|^[+-]?(0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|µs|μs|ms|s|m|h|d|w))+)$')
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
            description: Status of a Stream, KeyValue or ObjectStore.
            nullable: true
            properties:
              bucket:
                description: Bucket statistics.
                nullable: true
                properties:
                  bytes:
                    default: 0
                    description: Total size of the values.
                    format: int64
                    type: integer
                  history:
                    default: 0
                    description: Number of revisions kept per key.
                    format: int64
                    type: integer
                  ttl:
                    description: Maximum age of a value. Empty if unlimited.
                    type: string
                  values:
                    default: 0
                    description: Number of values, including old revisions.
                    format: int64
                    type: integer
                type: object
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
              mirror:
                description: Progress of the mirror.
                nullable: true
                properties:
                  active:
                    default: false
                    description: Whether the origin was heard from in the last minute.
                    type: boolean
                  error:
                    description: The last error.
                    type: string
                  lag:
                    default: 0
                    description: Number of messages not yet copied.
                    format: int64
                    type: integer
                  name:
                    default: ''
                    description: Name of the origin stream.
                    type: string
                type: object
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
              retained:
                description: Up to 100 consumers of the stream whose resources were deleted.
                items:
                  description: A stream or consumer whose resource was deleted.
                  properties:
                    account:
                      description: Name of its account, if the operator knows it.
                      type: string
                    command:
                      default: ''
                      description: The command that removes it.
                      type: string
                    consumer:
                      description: Name of the consumer. Absent for a stream.
                      type: string
                    effect:
                      default: ''
                      description: What it holds or blocks.
                      type: string
                    messages:
                      default: 0
                      description: Number of messages that the stream stores, or that the consumer has not finished.
                      format: int64
                      type: integer
                    stream:
                      default: ''
                      description: Name of the stream.
                      type: string
                  type: object
                type: array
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
              sources:
                description: Progress of each source.
                items:
                  description: Progress of a mirror or source.
                  properties:
                    active:
                      default: false
                      description: Whether the origin was heard from in the last minute.
                      type: boolean
                    error:
                      description: The last error.
                      type: string
                    lag:
                      default: 0
                      description: Number of messages not yet copied.
                      format: int64
                      type: integer
                    name:
                      default: ''
                      description: Name of the origin stream.
                      type: string
                  type: object
                type: array
              state:
                description: Stream statistics, refreshed about once a minute.
                nullable: true
                properties:
                  bytes:
                    default: 0
                    description: Total size of the messages.
                    format: int64
                    type: integer
                  consumers:
                    default: 0
                    description: Number of consumers.
                    format: int64
                    type: integer
                  deleted:
                    default: 0
                    description: Number of deleted messages between the oldest and the newest.
                    format: int64
                    type: integer
                  firstSeq:
                    default: 0
                    description: Sequence of the oldest message.
                    format: int64
                    type: integer
                  firstTime:
                    description: Time of the oldest message.
                    type: string
                  lastSeq:
                    default: 0
                    description: Sequence of the newest message.
                    format: int64
                    type: integer
                  lastTime:
                    description: Time of the newest message.
                    type: string
                  lost:
                    default: 0
                    description: Number of messages lost to storage corruption.
                    format: int64
                    type: integer
                  messages:
                    default: 0
                    description: Number of messages.
                    format: int64
                    type: integer
                  restoreId:
                    description: The id of the restore that created the stream, if one did.
                    type: string
                  subjects:
                    default: 0
                    description: Number of distinct subjects.
                    format: int64
                    type: integer
                type: object
              streamName:
                description: Name of the stream on the server.
                type: string
              subjects:
                description: The first subjects of the stream, separated by commas, for `kubectl get`.
                type: string
            type: object
        title: KeyValue
        type: object
        x-kubernetes-validations:
        - message: 'bucket cannot change: restore the old name, or create a new KeyValue'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || !has(oldSelf.spec.bucket) || (has(self.spec.bucket) && self.spec.bucket == oldSelf.spec.bucket)
        - message: 'storage cannot change in place: restore it, or set updateStrategy to Recreate, which loses the values'
          rule: (has(oldSelf.status) && !has(oldSelf.status.created) && !has(oldSelf.status.lastAppliedHash) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan))) || (has(oldSelf.status) && (has(oldSelf.status.lastError) || has(oldSelf.status.plan)) && (!has(self.spec.updateStrategy) || self.spec.updateStrategy == 'InPlace')) || (has(self.spec.updateStrategy) && self.spec.updateStrategy != 'InPlace') || !has(self.spec.storage) || !has(oldSelf.spec.storage) || self.spec.storage == oldSelf.spec.storage
    served: true
    storage: true
    subresources:
      status: {}
