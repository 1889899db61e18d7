# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
{{- if .Values.jetstreamGroup }}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
{{- if .Values.keep }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
  name: accounts.jetstream.nats.io
  labels:
    app.kubernetes.io/part-of: myelin
spec:
  group: jetstream.nats.io
  names:
    categories:
    - nats
    - jetstream
    kind: Account
    plural: accounts
    shortNames:
    - jsa
    singular: account
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type == 'Ready')].reason
      name: State
      type: string
    - jsonPath: .status.server.name
      name: Server
      type: string
    - jsonPath: .status.usage.streams
      name: Streams
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    name: v1beta2
    schema:
      openAPIV3Schema:
        description: Connection settings and credentials that other resources refer to.
        properties:
          spec:
            default: {}
            description: Connection settings and credentials that other resources refer to.
            properties:
              allowedNamespaces:
                description: Other namespaces whose resources may use this Account through accountRef. None if omitted.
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
              caFrom:
                description: CA certificates from a ConfigMap or Secret. Alternative to tls.ca.
                nullable: true
                properties:
                  configMap:
                    description: The ConfigMap.
                    nullable: true
                    properties:
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  key:
                    default: ca.crt
                    description: Key that holds the CA certificates.
                    maxLength: 253
                    minLength: 1
                    type: string
                  secret:
                    description: The Secret.
                    nullable: true
                    properties:
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
                x-kubernetes-validations:
                - message: name either a configMap or a secret in caFrom
                  rule: has(self.configMap) != has(self.secret)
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
              creds:
                description: Credentials file, from a Secret or by path.
                nullable: true
                properties:
                  file:
                    description: Key inside the Secret.
                    type: string
                  secret:
                    description: The Secret; without it `file` is a path.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                    type: object
                type: object
              inboxPrefix:
                description: Reply subject prefix, for users that may not subscribe to `_INBOX.>`.
                maxLength: 128
                type: string
              jsDomain:
                description: JetStream domain to manage.
                type: string
              name:
                description: Display name. The operator does not use it.
                minLength: 1
                pattern: ^[^.*>]*$
                type: string
              nkey:
                description: Seed of an nkey, from a Secret.
                nullable: true
                properties:
                  secret:
                    description: The Secret; without it `seed` is a path.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                    type: object
                  seed:
                    description: Key inside the Secret.
                    type: string
                type: object
              servers:
                description: Server URLs, such as `nats://nats.my-namespace.svc:4222`.
                items:
                  minLength: 1
                  type: string
                type: array
              tls:
                description: TLS certificates, from a Secret or from files.
                nullable: true
                properties:
                  ca:
                    description: Secret key or path of the CA certificates.
                    type: string
                  cert:
                    description: Secret key or path of the client certificate.
                    type: string
                  key:
                    description: Secret key or path of the private key.
                    type: string
                  secret:
                    description: The Secret. If omitted, ca, cert and key are file paths.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                    type: object
                type: object
              tlsFirst:
                default: false
                description: Performs the TLS handshake before the server sends INFO.
                type: boolean
              token:
                description: Token, from a Secret.
                nullable: true
                properties:
                  secret:
                    description: The Secret.
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                    type: object
                  token:
                    description: Key inside the Secret.
                    type: string
                type: object
              user:
                description: User name and password, from a Secret.
                nullable: true
                properties:
                  password:
                    description: Secret key that holds the password.
                    type: string
                  secret:
                    description: The Secret.
                    properties:
                      name:
                        description: Name of the Secret.
                        type: string
                    type: object
                  user:
                    description: Secret key that holds the user name.
                    type: string
                type: object
            type: object
          status:
            default:
              observedGeneration: -1
            description: Status of an Account.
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
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              dependants:
                description: Up to 32 resources that use this Account.
                items:
                  type: string
                type: array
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
              usage:
                description: JetStream usage and limits. A limit of -1 is unlimited.
                nullable: true
                properties:
                  consumers:
                    default: 0
                    description: Number of consumers.
                    format: int64
                    type: integer
                  maxConsumers:
                    default: 0
                    description: Maximum number of consumers per stream.
                    format: int64
                    type: integer
                  maxMemory:
                    default: 0
                    description: Memory storage limit in bytes.
                    format: int64
                    type: integer
                  maxStorage:
                    default: 0
                    description: File storage limit in bytes.
                    format: int64
                    type: integer
                  maxStreams:
                    default: 0
                    description: Maximum number of streams.
                    format: int64
                    type: integer
                  memory:
                    default: 0
                    description: Bytes of streams in memory.
                    format: int64
                    type: integer
                  storage:
                    default: 0
                    description: Bytes of streams on disk.
                    format: int64
                    type: integer
                  streams:
                    default: 0
                    description: Number of streams.
                    format: int64
                    type: integer
                type: object
            type: object
        title: Account
        type: object
    served: true
    storage: true
    subresources:
      status: {}
{{- end }}
