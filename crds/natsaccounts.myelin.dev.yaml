# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: natsaccounts.myelin.dev
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsAccount
    plural: natsaccounts
    shortNames:
    - nacct
    singular: natsaccount
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Status
      type: string
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.accountName
      name: Account
      type: string
    - jsonPath: .status.quotaUse.filePercent
      name: File %
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    - jsonPath: .status.quotaUse.memoryPercent
      name: Memory %
      priority: 1
      type: integer
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An account of a NatsCluster, with its own subjects, streams and limits.
        properties:
          spec:
            description: An account of a NatsCluster, with its own subjects, streams and limits.
            properties:
              accountName:
                description: |-
                  Name of the account in NATS. Defaults to `<namespace>_<name>`. Outside the cluster's namespace it must
                  start with `<namespace>_`. Immutable once the cluster has accepted the account.
                maxLength: 128
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9_-]+$
                type: string
              allowedNamespaces:
                description: Other namespaces whose users, streams and autoscalers may use this account. None if omitted.
                nullable: true
                properties:
                  from:
                    default: Same
                    description: |-
                      Same allows only this namespace, All allows every namespace, and Selector allows those that match
                      selector.
                    enum:
                    - Same
                    - All
                    - Selector
                    type: string
                  names:
                    description: Additional allowed namespaces.
                    items:
                      type: string
                    maxItems: 256
                    type: array
                  selector:
                    description: 'Namespace label selector, used with from: Selector.'
                    nullable: true
                    properties:
                      matchExpressions:
                        description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                        items:
                          description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                          properties:
                            key:
                              description: key is the label key that the selector applies to.
                              type: string
                            operator:
                              description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                              type: string
                            values:
                              description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                              items:
                                type: string
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                        type: array
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                        type: object
                    type: object
                type: object
              clusterRef:
                description: |-
                  The NatsCluster. In another namespace, it must list this namespace in allowedNamespaces. Immutable
                  once the cluster has accepted the account.
                properties:
                  name:
                    description: Name of the resource.
                    maxLength: 63
                    minLength: 1
                    type: string
                  namespace:
                    description: Namespace of the resource. Defaults to this namespace.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              defaultPermissions:
                description: Permissions of users that have none of their own.
                nullable: true
                properties:
                  allowResponses:
                    description: Lets the user answer requests that it receives.
                    nullable: true
                    properties:
                      max:
                        description: Maximum number of replies per request. Defaults to 1.
                        format: int64
                        maximum: 1000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      ttl:
                        description: How long the user may reply to a request. Defaults to 2m.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                    type: object
                  publish:
                    description: Subjects the user may publish to.
                    nullable: true
                    properties:
                      allow:
                        description: Allowed subjects, with wildcards. All if omitted, and none if the list is empty.
                        items:
                          maxLength: 512
                          minLength: 1
                          type: string
                        maxItems: 256
                        nullable: true
                        type: array
                      deny:
                        description: Denied subjects, with wildcards.
                        items:
                          maxLength: 512
                          minLength: 1
                          type: string
                        maxItems: 256
                        type: array
                    type: object
                  subscribe:
                    description: Subjects the user may subscribe to. An entry may name a queue group after a space.
                    nullable: true
                    properties:
                      allow:
                        description: Allowed subjects, with wildcards. All if omitted, and none if the list is empty.
                        items:
                          maxLength: 512
                          minLength: 1
                          type: string
                        maxItems: 256
                        nullable: true
                        type: array
                      deny:
                        description: Denied subjects, with wildcards.
                        items:
                          maxLength: 512
                          minLength: 1
                          type: string
                        maxItems: 256
                        type: array
                    type: object
                type: object
              deletionPolicy:
                default: Retain
                description: |-
                  Retain leaves the account's file streams on disk when this resource is deleted, for a later account of the same
                  name. Delete deletes all its streams. Protect is the same as Retain.
                enum:
                - Retain
                - Delete
                - Protect
                type: string
              exports:
                description: Subjects offered to other accounts.
                items:
                  description: A subject offered to other accounts.
                  properties:
                    accounts:
                      description: NatsAccounts that may import it.
                      items:
                        description: A reference to a resource, possibly in another namespace.
                        properties:
                          name:
                            description: Name of the resource.
                            maxLength: 63
                            minLength: 1
                            type: string
                          namespace:
                            description: Namespace of the resource. Defaults to this namespace.
                            maxLength: 63
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - name
                        type: object
                      maxItems: 256
                      type: array
                    public:
                      default: false
                      description: Lets every NatsAccount of the cluster import it.
                      type: boolean
                    responseThreshold:
                      description: How long the service may take to reply. Defaults to 2m.
                      maxLength: 32
                      nullable: true
                      pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                      type: string
                    responseType:
                      description: How many replies a service sends.
                      enum:
                      - Singleton
                      - Stream
                      - Chunked
                      nullable: true
                      type: string
                    subject:
                      description: The subject, with wildcards.
                      maxLength: 512
                      minLength: 1
                      type: string
                    type:
                      description: Stream sends messages to the importers. Service receives their requests.
                      enum:
                      - Stream
                      - Service
                      type: string
                  required:
                  - subject
                  - type
                  type: object
                  x-kubernetes-validations:
                  - message: 'say who may import: list accounts, or set public to true, but not both'
                    rule: self.public != (has(self.accounts) && size(self.accounts) > 0)
                  - message: responseType and responseThreshold need type Service
                    rule: self.type == 'Service' || (!has(self.responseType) && !has(self.responseThreshold))
                maxItems: 64
                type: array
              imports:
                description: Subjects taken from other accounts.
                items:
                  description: A subject taken from another account.
                  properties:
                    accountRef:
                      description: The exporting NatsAccount.
                      properties:
                        name:
                          description: Name of the resource.
                          maxLength: 63
                          minLength: 1
                          type: string
                        namespace:
                          description: Namespace of the resource. Defaults to this namespace.
                          maxLength: 63
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - name
                      type: object
                    share:
                      default: false
                      description: Tells a service which client sent each request, and lets the stamps of verified publishers pass.
                      type: boolean
                    subject:
                      description: The subject in the exporting account.
                      maxLength: 512
                      minLength: 1
                      type: string
                    to:
                      description: The subject in this account, with `$1` for the first wildcard. Defaults to subject.
                      maxLength: 512
                      minLength: 1
                      nullable: true
                      type: string
                    type:
                      description: The type of the export.
                      enum:
                      - Stream
                      - Service
                      type: string
                  required:
                  - accountRef
                  - subject
                  - type
                  type: object
                maxItems: 64
                type: array
              jetstream:
                description: JetStream limits. Unlimited if omitted.
                nullable: true
                properties:
                  enabled:
                    default: true
                    description: Whether the account may have streams.
                    type: boolean
                  fileMaxStreamBytes:
                    description: Maximum size of one file stream.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxAckPending:
                    description: Maximum number of unacknowledged messages per consumer.
                    format: int32
                    maximum: 1000000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxBytesRequired:
                    description: Requires every stream to set maxBytes.
                    type: boolean
                  maxConsumers:
                    description: Maximum number of consumers per stream.
                    format: int32
                    maximum: 1000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  maxFile:
                    description: Maximum total size of file streams. Every replica counts.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxMemory:
                    description: Maximum total size of memory streams. Every replica counts.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxStreams:
                    description: Maximum number of streams.
                    format: int32
                    maximum: 1000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  memoryMaxStreamBytes:
                    description: Maximum size of one memory stream.
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              limits:
                description: Connection and traffic limits. Unlimited if omitted.
                nullable: true
                properties:
                  maxConnections:
                    description: Maximum number of connections. The operator's own connection counts as one.
                    format: int64
                    maximum: 10000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxLeafnodes:
                    description: Maximum number of leafnode connections, which maxConnections does not count. 0 admits none.
                    format: int64
                    maximum: 10000000.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  maxPayload:
                    description: Maximum message size, in bytes or as a quantity.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxSubscriptions:
                    description: Maximum number of subscriptions per connection.
                    format: int64
                    maximum: 100000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  rateLimit:
                    description: Publish rate of the whole account, on each server.
                    nullable: true
                    properties:
                      bytes:
                        description: Bytes per second, as a number or a quantity.
                        nullable: true
                        x-kubernetes-int-or-string: true
                      messages:
                        description: Messages per second.
                        format: int64
                        maximum: 1000000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                type: object
              stamp:
                description: Subjects whose messages name their verified publisher. None if omitted.
                nullable: true
                properties:
                  subjects:
                    description: The subjects to stamp, with wildcards.
                    items:
                      maxLength: 256
                      pattern: ^(([^\s.>][^\s.]*|>[^\s.]+)\.)*[^\s.]+$
                      type: string
                    maxItems: 256
                    minItems: 1
                    type: array
                  trustedGateways:
                    description: Names of clusters that do not stamp, whose messages stay as they are.
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                  trustedLeafnodes:
                    description: Users of leafnodes whose stamps are kept. A name may end in `*`, as in `<namespace>.<NatsUser>.*`.
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                  trustedRoutes:
                    description: Names of servers that do not stamp, such as nats-server, whose messages stay as they are.
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                required:
                - subjects
                type: object
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: -1
            description: Observed state of the account.
            nullable: true
            properties:
              acceptedSpec:
                description: The last valid spec, as JSON. It stays in effect while the spec is invalid.
                nullable: true
                type: string
              accountName:
                description: Name of the account in NATS. Absent unless the cluster has accepted the account.
                nullable: true
                type: string
              appliedHash:
                description: Hash of the account's configuration when the servers last confirmed it.
                nullable: true
                type: string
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
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
              quotaUse:
                description: The use of its storage quotas. Absent without a quota.
                nullable: true
                properties:
                  filePercent:
                    description: Percent of jetstream.maxFile.
                    format: int64
                    nullable: true
                    type: integer
                  memoryPercent:
                    description: Percent of jetstream.maxMemory.
                    format: int64
                    nullable: true
                    type: integer
                type: object
              retained:
                description: Up to 100 streams and consumers of the account whose resources were deleted.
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
              wasAccepted:
                description: Whether a cluster has ever accepted the account, so that it may have streams.
                type: boolean
            type: object
        required:
        - spec
        title: NatsAccount
        type: object
        x-kubernetes-validations:
        - message: 'choose a metadata.name of at most 63 lower-case letters, digits and dashes: the NATS account is named after it'
          rule: self.metadata.name.matches('^[a-z0-9-]{1,63}$')
        - message: 'clusterRef cannot change, because the streams would stay behind: create another NatsAccount'
          rule: (has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) && !has(oldSelf.status.wasAccepted)) || self.spec.clusterRef == oldSelf.spec.clusterRef
        - message: 'accountName cannot change, because streams are stored under it: create another NatsAccount'
          rule: (has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) && !has(oldSelf.status.wasAccepted)) || has(self.spec.accountName) == has(oldSelf.spec.accountName) && (!has(self.spec.accountName) || self.spec.accountName == oldSelf.spec.accountName)
    served: true
    storage: true
    subresources:
      status: {}
