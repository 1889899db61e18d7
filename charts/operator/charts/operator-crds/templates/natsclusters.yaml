# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
{{- if .Values.keep }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
  name: natsclusters.myelin.dev
  labels:
    app.kubernetes.io/part-of: myelin
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsCluster
    plural: natsclusters
    shortNames:
    - nc
    singular: natscluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: servers that are ready
      jsonPath: .status.readyReplicas
      name: Running
      type: integer
    - description: desired number of servers
      jsonPath: .spec.replicas
      name: Desired
      type: integer
    - jsonPath: .status.version.current
      name: Version
      type: string
    - jsonPath: .status.phase
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      type: string
    - jsonPath: .status.config.appliedHash
      name: Config
      priority: 1
      type: string
    - jsonPath: .status.image.desired
      name: Image
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="JetStreamHealthy")].reason
      name: JetStream
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="BackupHealthy")].reason
      name: Backup
      priority: 1
      type: string
    - jsonPath: .status.metaGroup.leader
      name: Meta Leader
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A cluster of NATS servers.
        properties:
          spec:
            description: A cluster of NATS servers.
            properties:
              additionalConfig:
                description: |-
                  Server options that have no field here, merged over the generated configuration. Sizes may be written
                  as 64MB or 64Mi.
                nullable: true
                type: object
                x-kubernetes-preserve-unknown-fields: true
              affinity:
                description: Affinity rules of the pods.
                nullable: true
                properties:
                  nodeAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            preference:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - preference
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        properties:
                          nodeSelectorTerms:
                            items:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            type: array
                        required:
                        - nodeSelectorTerms
                        type: object
                    type: object
                  podAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            podAffinityTerm:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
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
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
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
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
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
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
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
                                  type: object
                              type: object
                            namespaces:
                              items:
                                type: string
                              type: array
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                  podAntiAffinity:
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            podAffinityTerm:
                              properties:
                                labelSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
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
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  properties:
                                    matchExpressions:
                                      items:
                                        properties:
                                          key:
                                            type: string
                                          operator:
                                            type: string
                                          values:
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
                                      type: object
                                  type: object
                                namespaces:
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              format: int32
                              maximum: 2147483647.0
                              minimum: -2147483648.0
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        items:
                          properties:
                            labelSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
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
                                  type: object
                              type: object
                            matchLabelKeys:
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              properties:
                                matchExpressions:
                                  items:
                                    properties:
                                      key:
                                        type: string
                                      operator:
                                        type: string
                                      values:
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
                                  type: object
                              type: object
                            namespaces:
                              items:
                                type: string
                              type: array
                            topologyKey:
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                type: object
              allowOverrides:
                description: Lets additionalConfig replace options that the operator sets.
                type: boolean
              allowedNamespaces:
                description: |-
                  Other namespaces that may create NatsAccounts on this cluster, which gives no access to auth.accounts. In the
                  auth modes None, Token and Jwt, they may create streams and autoscalers in any account. None if omitted.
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
              auth:
                default:
                  mode: Config
                  allowAnonymous: false
                  systemAccount: SYS
                description: Authentication, accounts and users.
                properties:
                  accounts:
                    description: Accounts. Each has its own subjects and streams.
                    items:
                      description: A NATS account and its users.
                      properties:
                        jetstream:
                          description: JetStream limits of the account. Unlimited if omitted.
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
                          description: Connection and traffic limits of the account. Unlimited if omitted.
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
                        name:
                          description: Name of the account.
                          maxLength: 64
                          minLength: 1
                          pattern: ^[A-Za-z0-9_-]+$
                          type: string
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
                        users:
                          description: Users of the account.
                          items:
                            description: A user with a password or an NKey.
                            properties:
                              connectionTypes:
                                description: Listeners that the user may connect to. All if omitted.
                                items:
                                  description: A kind of listener.
                                  enum:
                                  - Standard
                                  - WebSocket
                                  - Leafnode
                                  - LeafnodeWebSocket
                                  - Mqtt
                                  - MqttWebSocket
                                  type: string
                                maxItems: 8
                                type: array
                              name:
                                description: User name. Must be unique across all accounts.
                                maxLength: 128
                                minLength: 1
                                pattern: ^[^\s\x00-\x1f]+$
                                type: string
                              passwordSecretRef:
                                description: The Secret that holds the password, plain or as bcrypt (`$2a$`...). A change is reloaded without a restart.
                                nullable: true
                                properties:
                                  key:
                                    default: password
                                    description: Key inside the Secret.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  name:
                                    description: Name of the Secret.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - name
                                type: object
                              permissions:
                                description: Permissions of the user. Unrestricted within the account if omitted.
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
                              publicKey:
                                description: The public NKey of the user, which logs in with its seed instead of a name and password.
                                maxLength: 56
                                nullable: true
                                pattern: ^U[A-Z2-7]{55}$
                                type: string
                            required:
                            - name
                            type: object
                            x-kubernetes-validations:
                            - message: set exactly one of passwordSecretRef and publicKey in a user
                              rule: has(self.passwordSecretRef) != has(self.publicKey)
                          maxItems: 256
                          type: array
                          x-kubernetes-list-map-keys:
                          - name
                          x-kubernetes-list-type: map
                      required:
                      - name
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  allowAnonymous:
                    default: false
                    description: Confirms that clients may connect without credentials. Required for mode None and clients.noAuthUser.
                    type: boolean
                  callout:
                    description: Settings for mode Callout.
                    nullable: true
                    properties:
                      account:
                        description: |-
                          The account in auth.accounts that the service connects to. Its users see the credentials of clients, so
                          use it for nothing else.
                        maxLength: 64
                        minLength: 1
                        type: string
                      issuer:
                        description: Public account NKey that signs the service's responses.
                        pattern: ^A[A-Z2-7]{55}$
                        type: string
                      timeout:
                        description: How long a login may take. Defaults to 2s.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                      xkey:
                        description: Public curve key of the service. Encrypts requests and responses.
                        nullable: true
                        pattern: ^X[A-Z2-7]{55}$
                        type: string
                    required:
                    - account
                    - issuer
                    type: object
                  jwt:
                    description: Settings for mode Jwt.
                    nullable: true
                    properties:
                      allowDelete:
                        default: false
                        description: Lets `nsc push --prune` delete accounts from a Full resolver.
                        type: boolean
                      resolver:
                        default: Full
                        description: Full stores the account JWTs that `nsc push` sends. Memory knows only those in the Secret.
                        enum:
                        - Full
                        - Memory
                        type: string
                      secretName:
                        description: |-
                          Secret with the operator JWT in `operator.jwt`, account JWTs to preload in `<account>.jwt`, and the user
                          credentials that Myelin's operator connects with in `<account>.creds`. Both are required for the system
                          account.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  mode:
                    default: Config
                    description: |-
                      Config authenticates clients as the users in accounts and as NatsUsers. Callout passes all other clients to
                      an auth callout service. Jwt trusts a NATS operator JWT. Token admits clients with one shared token to the
                      global account. None admits every client to it and requires allowAnonymous.
                    enum:
                    - None
                    - Token
                    - Config
                    - Callout
                    - Jwt
                    type: string
                  serviceAccounts:
                    description: Lets NatsUsers log in with ServiceAccount tokens. Adding or removing it restarts the servers.
                    nullable: true
                    properties:
                      audience:
                        description: |-
                          The audience that tokens must have. Defaults to `<name>.<namespace>.svc`. Do not use the API server's
                          audience: the tokens would be valid there too.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  stamp:
                    description: In modes Token and None, the subjects whose messages name their verified publisher. None if omitted.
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
                  systemAccount:
                    default: SYS
                    description: Name of the system account.
                    maxLength: 64
                    minLength: 1
                    pattern: ^[A-Za-z0-9_-]+$
                    type: string
                  systemUsers:
                    description: Users of the system account, for administration commands such as `nats server report jetstream`.
                    items:
                      description: A user with a password or an NKey.
                      properties:
                        connectionTypes:
                          description: Listeners that the user may connect to. All if omitted.
                          items:
                            description: A kind of listener.
                            enum:
                            - Standard
                            - WebSocket
                            - Leafnode
                            - LeafnodeWebSocket
                            - Mqtt
                            - MqttWebSocket
                            type: string
                          maxItems: 8
                          type: array
                        name:
                          description: User name. Must be unique across all accounts.
                          maxLength: 128
                          minLength: 1
                          pattern: ^[^\s\x00-\x1f]+$
                          type: string
                        passwordSecretRef:
                          description: The Secret that holds the password, plain or as bcrypt (`$2a$`...). A change is reloaded without a restart.
                          nullable: true
                          properties:
                            key:
                              default: password
                              description: Key inside the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        permissions:
                          description: Permissions of the user. Unrestricted within the account if omitted.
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
                        publicKey:
                          description: The public NKey of the user, which logs in with its seed instead of a name and password.
                          maxLength: 56
                          nullable: true
                          pattern: ^U[A-Z2-7]{55}$
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: set exactly one of passwordSecretRef and publicKey in a user
                        rule: has(self.passwordSecretRef) != has(self.publicKey)
                    maxItems: 16
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  tokenSecretRef:
                    description: The Secret that holds the token of mode Token, in plain text. A change is reloaded without a restart.
                    nullable: true
                    properties:
                      key:
                        description: Key inside the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                type: object
                x-kubernetes-validations:
                - message: 'auth.mode None disables authentication: set auth.allowAnonymous to true to confirm, or use mode Config with accounts'
                  rule: self.mode != 'None' || self.allowAnonymous
                - message: 'auth.accounts has no effect in auth.mode None: remove accounts, or use mode Config'
                  rule: self.mode != 'None' || !has(self.accounts)
                - message: auth.systemUsers requires auth.mode Config, Callout or Token
                  rule: self.mode != 'None' || !has(self.systemUsers)
                - message: 'auth.mode Token and auth.tokenSecretRef go together: set both or neither'
                  rule: (self.mode == 'Token') == has(self.tokenSecretRef)
                - message: 'a token cannot be combined with accounts: remove auth.accounts, or use mode Config'
                  rule: self.mode != 'Token' || !has(self.accounts)
                - message: 'auth.mode Callout and auth.callout go together: set both or neither'
                  rule: (self.mode == 'Callout') == has(self.callout)
                - message: 'auth.mode Jwt and auth.jwt go together: set both or neither'
                  rule: (self.mode == 'Jwt') == has(self.jwt)
                - message: 'in auth.mode Jwt, accounts and users are JWTs: remove auth.accounts and auth.systemUsers'
                  rule: self.mode != 'Jwt' || (!has(self.accounts) && !has(self.systemUsers))
                - message: 'auth.mode cannot change to or from Jwt, because every account would get another identity: create a new NatsCluster'
                  rule: (self.mode == 'Jwt') == (oldSelf.mode == 'Jwt')
                - message: 'auth.stamp requires auth.mode Token or None: otherwise set stamp in the account'
                  rule: '!has(self.stamp) || self.mode in [''Token'', ''None'']'
                - message: auth.serviceAccounts requires auth.mode Config or Callout
                  rule: '!has(self.serviceAccounts) || self.mode in [''Config'', ''Callout'']'
                - message: 'the system account cannot be listed in auth.accounts: use auth.systemUsers, or give the account in auth.accounts another name'
                  rule: '!has(self.accounts) || self.accounts.all(a, a.name != self.systemAccount)'
              backup:
                description: |-
                  Continuous backup of the file streams to S3-compatible storage. Adding or removing this section restarts the
                  servers.
                nullable: true
                properties:
                  caFrom:
                    description: The CA certificates that verify the endpoint, if the public ones do not.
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
                  credentials:
                    description: Static credentials. A change of their Secret is reloaded.
                    nullable: true
                    properties:
                      secretName:
                        description: A Secret with the keys ACCESS_KEY_ID and SECRET_ACCESS_KEY, and optionally SESSION_TOKEN.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  endpoint:
                    description: The URL of the S3 server. Defaults to AWS.
                    maxLength: 512
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: write backup.endpoint as https://host or http://host:port, without credentials
                      rule: self.matches('^https?://[^/@?# ]+(/[^@?#]*)?$')
                  exclude:
                    description: Streams to leave out, as `account/stream`. `*` matches any characters.
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  interval:
                    default: 1m
                    description: The time between two restore points of a changing stream, from 10s to 24h.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  keySecretRef:
                    description: 'The keys that encrypt the backup: one per line, newest first. Required with jetstream.encryption.'
                    nullable: true
                    properties:
                      key:
                        default: key
                        description: Key inside the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  kmsKeyId:
                    description: The KMS key for serverSideEncryption.
                    maxLength: 2048
                    minLength: 1
                    nullable: true
                    type: string
                  region:
                    description: The bucket's region.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  retention:
                    default: 7d
                    description: 'How long restore points are kept: at least 1h, and at least two intervals.'
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  serverSideEncryption:
                    description: The encryption header of uploads, for a bucket policy that demands one.
                    enum:
                    - AES256
                    - aws:kms
                    - aws:kms:dsse
                    nullable: true
                    type: string
                  url:
                    description: The bucket and an optional prefix, as `s3://bucket/prefix`. The bucket must exist.
                    maxLength: 512
                    type: string
                    x-kubernetes-validations:
                    - message: write backup.url as s3://bucket/prefix, and put the server's address in backup.endpoint
                      rule: self.matches('^s3://[^/@:?# ]+(/[^?#]*)?$')
                  virtualHosted:
                    description: Puts the bucket's name in front of the endpoint's host instead of in the path.
                    type: boolean
                  workloadIdentity:
                    description: |-
                      Uses the pods' web identity, which the platform provides in AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE,
                      or EKS Pod Identity. Write `workloadIdentity: {}`.
                    nullable: true
                    type: object
                required:
                - url
                type: object
                x-kubernetes-validations:
                - message: set exactly one of backup.credentials and backup.workloadIdentity
                  rule: has(self.credentials) != has(self.workloadIdentity)
              bootstrap:
                description: |-
                  Fills a new cluster from a backup. Its client Services and streams wait until that completes. It is skipped if
                  the cluster has run before, or starts on existing volumes.
                nullable: true
                properties:
                  fromNewest:
                    description: |-
                      Restores from the cluster that wrote to backup.url last, and starts empty if there is none. No other live
                      cluster may use that URL.
                    type: boolean
                  restore:
                    description: 'Restores streams from backup.url. `restore: {}` selects the latest state of the only other cluster there.'
                    properties:
                      backupName:
                        description: Uses the backup that a NatsBackup of this name made, instead of a time. That resource need not exist any more.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        pattern: ^[A-Za-z0-9._-]+$
                        type: string
                      sourceClusterId:
                        description: |-
                          The status.backup.clusterId of the cluster that wrote the backup. Defaults to this cluster, and in a bootstrap
                          to the only other cluster under backup.url.
                        maxLength: 16
                        pattern: ^([0-9a-f]{16})?$
                        type: string
                      streams:
                        description: The streams to restore. Defaults to all that existed at the time.
                        items:
                          description: A stream to restore.
                          properties:
                            account:
                              description: |-
                                The NATS account: one of auth.accounts, the status.accountName of a NatsAccount, an account's public key in
                                mode Jwt, or `$G` in modes None and Token.
                              maxLength: 255
                              minLength: 1
                              type: string
                            as:
                              description: |-
                                Restores only the messages, into a new stream of this name without the original's subjects, sources,
                                consumers or maxAge.
                              maxLength: 255
                              minLength: 1
                              nullable: true
                              pattern: ^[^\s.*>/\\]+$
                              type: string
                            name:
                              description: The stream's name in the backup. That of a KV bucket or object store is `KV_<name>` or `OBJ_<name>`.
                              maxLength: 255
                              minLength: 1
                              pattern: ^[^\s.*>/\\]+$
                              type: string
                          required:
                          - account
                          - name
                          type: object
                        maxItems: 256
                        type: array
                      time:
                        description: Uses the newest restore points at or before this time, such as `2026-12-26T14:03:00Z`. Defaults to the latest.
                        format: date-time
                        maxLength: 40
                        nullable: true
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: set only one of time and backupName
                      rule: '!has(self.time) || !has(self.backupName)'
                required:
                - restore
                type: object
              caRotation:
                description: |-
                  Replacement of the built-in CA, which starts a year before it expires or when the annotation
                  `myelin.dev/rotate-ca-at` changes.
                nullable: true
                properties:
                  overlap:
                    description: |-
                      Minimum duration of each rotation step, Announcing and Switching. Clients must load the new CA bundle
                      during the first. Defaults to 24h, or to 0s if only routes use the built-in CA.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                type: object
              clients:
                default:
                  port: 4222
                description: Client listener and per-connection limits.
                properties:
                  advertise:
                    description: Address advertised to clients, as `host:port`.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  maxConnections:
                    description: Maximum number of client connections per server.
                    format: int64
                    maximum: 10000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxControlLine:
                    description: Maximum length of a protocol line, in bytes or as a quantity.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxPayload:
                    description: Maximum message size, in bytes or as a quantity such as 8Mi. At most 64Mi.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxPending:
                    description: Maximum bytes buffered for a client before it is disconnected as a slow consumer.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxPingsOut:
                    description: Unanswered pings after which a client is closed.
                    format: int64
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxSubscriptions:
                    description: Maximum number of subscriptions per connection.
                    format: int64
                    maximum: 100000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  noAuthUser:
                    description: User assigned to clients that send no credentials. Requires auth.allowAnonymous.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  noTls:
                    description: |-
                      Confirms that passwords may cross the network in clear text. Required without tls if the Service is a load
                      balancer or node port, or with externalAccess.
                    type: boolean
                  pingInterval:
                    description: Interval between pings to a client.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  port:
                    default: 4222
                    description: Client port.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  tls:
                    description: TLS for client connections. Disabled if omitted.
                    nullable: true
                    properties:
                      builtin:
                        description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                        nullable: true
                        type: object
                      certManager:
                        description: Requests a certificate from cert-manager.
                        nullable: true
                        properties:
                          commonName:
                            description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          issuerRef:
                            description: The issuer.
                            properties:
                              group:
                                description: API group of the issuer. Defaults to cert-manager.io.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              kind:
                                description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              name:
                                description: Name of the issuer.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          publicNamesOnly:
                            default: false
                            description: |-
                              Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                              externalAccess, and is not allowed for routes.
                            type: boolean
                        required:
                        - issuerRef
                        type: object
                      dnsNames:
                        description: Additional names for a builtin or certManager certificate.
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^(\*\.)?[a-z0-9.-]*[a-z]$
                          type: string
                        maxItems: 32
                        type: array
                      handshakeFirst:
                        default: false
                        description: Performs the TLS handshake before the server sends INFO.
                        type: boolean
                      operatorSecretName:
                        description: |-
                          Secret with the operator's own client certificate, in tls.crt and tls.key. Needed with verify if the
                          server certificate lacks the clientAuth usage or comes from another CA.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      secret:
                        description: Uses the certificate in a Secret.
                        nullable: true
                        properties:
                          caKey:
                            default: ca.crt
                            description: Secret key that holds the CA certificates used to verify peers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          certKey:
                            default: tls.crt
                            description: Secret key that holds the certificate chain.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keyKey:
                            default: tls.key
                            description: Secret key that holds the private key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      timeout:
                        description: How long a handshake may take.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                      verify:
                        default: false
                        description: Requires a client certificate signed by the CA (mutual TLS).
                        type: boolean
                    type: object
                    x-kubernetes-validations:
                    - message: 'name exactly one source of the certificate in clients.tls: builtin: {}, secret or certManager'
                      rule: '[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1'
                  writeDeadline:
                    description: How long a write to a client may take.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                type: object
              clusterName:
                description: NATS cluster name. Defaults to metadata.name. Immutable.
                maxLength: 64
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9_-]+$
                type: string
              commonLabels:
                additionalProperties:
                  type: string
                description: |-
                  Labels for the objects that the operator creates. An object's own labels take precedence. A change restarts
                  the servers.
                maxProperties: 64
                type: object
              console:
                description: |-
                  Serves the web console at /console/ on the WebSocket listener. Without websocket, it listens on port 8080 of
                  each pod's loopback address, for `kubectl port-forward`. Write `console: {}`. A change restarts the servers.
                nullable: true
                type: object
              containerSecurityContext:
                description: Replaces the restricted security context of the container.
                nullable: true
                properties:
                  allowPrivilegeEscalation:
                    description: 'AllowPrivilegeEscalation controls whether a process can gain more privileges than its parent process. This bool directly controls if the no_new_privs flag will be set on the container process. AllowPrivilegeEscalation is true always when the container is: 1) run as Privileged 2) has CAP_SYS_ADMIN Note that this field cannot be set when spec.os.name is windows.'
                    type: boolean
                  appArmorProfile:
                    description: appArmorProfile is the AppArmor options to use by this container. If set, this profile overrides the pod's appArmorProfile. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile loaded on the node that should be used. The profile must be preconfigured on the node to work. Must match the loaded name of the profile. Must be set if and only if type is "Localhost".
                        type: string
                      type:
                        description: |-
                          type indicates which kind of AppArmor profile will be applied. Valid options are:
                            Localhost - a profile pre-loaded on the node.
                            RuntimeDefault - the container runtime's default profile.
                            Unconfined - no AppArmor enforcement.
                        type: string
                    required:
                    - type
                    type: object
                  capabilities:
                    description: The capabilities to add/drop when running containers. Defaults to the default set of capabilities granted by the container runtime. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      add:
                        description: Added capabilities
                        items:
                          type: string
                        type: array
                      drop:
                        description: Removed capabilities
                        items:
                          type: string
                        type: array
                    type: object
                  privileged:
                    description: Run container in privileged mode. Processes in privileged containers are essentially equivalent to root on the host. Defaults to false. Note that this field cannot be set when spec.os.name is windows.
                    type: boolean
                  procMount:
                    description: procMount denotes the type of proc mount to use for the containers. The default value is Default which uses the container runtime defaults for readonly paths and masked paths. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  readOnlyRootFilesystem:
                    description: Whether this container has a read-only root filesystem. Default is false. Note that this field cannot be set when spec.os.name is windows.
                    type: boolean
                  runAsGroup:
                    description: The GID to run the entrypoint of the container process. Uses runtime default if unset. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  runAsNonRoot:
                    description: Indicates that the container must run as a non-root user. If true, the Kubelet will validate the image at runtime to ensure that it does not run as UID 0 (root) and fail to start the container if it does. If unset or false, no such validation will be performed. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                    type: boolean
                  runAsUser:
                    description: The UID to run the entrypoint of the container process. Defaults to user specified in image metadata if unspecified. May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  seLinuxOptions:
                    description: The SELinux context to be applied to the container. If unspecified, the container runtime will allocate a random SELinux context for each container.  May also be set in PodSecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      level:
                        description: Level is SELinux level label that applies to the container.
                        type: string
                      role:
                        description: Role is a SELinux role label that applies to the container.
                        type: string
                      type:
                        description: Type is a SELinux type label that applies to the container.
                        type: string
                      user:
                        description: User is a SELinux user label that applies to the container.
                        type: string
                    type: object
                  seccompProfile:
                    description: The seccomp options to use by this container. If seccomp options are provided at both the pod & container level, the container options override the pod options. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile defined in a file on the node should be used. The profile must be preconfigured on the node to work. Must be a descending path, relative to the kubelet's configured seccomp profile location. Must be set if type is "Localhost". Must NOT be set for any other type.
                        type: string
                      type:
                        description: |-
                          type indicates which kind of seccomp profile will be applied. Valid options are:

                          Localhost - a profile defined in a file on the node should be used. RuntimeDefault - the container runtime default profile should be used. Unconfined - no profile should be applied.
                        type: string
                    required:
                    - type
                    type: object
                  windowsOptions:
                    description: The Windows specific settings applied to all containers. If unspecified, the options from the PodSecurityContext will be used. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is linux.
                    properties:
                      gmsaCredentialSpec:
                        description: GMSACredentialSpec is where the GMSA admission webhook (https://github.com/kubernetes-sigs/windows-gmsa) inlines the contents of the GMSA credential spec named by the GMSACredentialSpecName field.
                        type: string
                      gmsaCredentialSpecName:
                        description: GMSACredentialSpecName is the name of the GMSA credential spec to use.
                        type: string
                      hostProcess:
                        description: HostProcess determines if a container should be run as a 'Host Process' container. All of a Pod's containers must have the same effective HostProcess value (it is not allowed to have a mix of HostProcess containers and non-HostProcess containers). In addition, if HostProcess is true then HostNetwork must also be set to true.
                        type: boolean
                      runAsUserName:
                        description: The UserName in Windows to run the entrypoint of the container process. Defaults to the user specified in image metadata if unspecified. May also be set in PodSecurityContext. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                        type: string
                    type: object
                type: object
              deletionPolicy:
                description: What happens to the CA and the operator's credentials when the cluster is deleted.
                enum:
                - Delete
                - Retain
                nullable: true
                type: string
              disruption:
                default:
                  mode: Managed
                  maxUnavailable: 1
                description: PodDisruptionBudget settings.
                properties:
                  maxUnavailable:
                    default: 1
                    description: Number of servers that may be evicted at once. With JetStream, Managed allows at most 1.
                    format: int32
                    maximum: 35.0
                    minimum: 0.0
                    type: integer
                  mode:
                    default: Managed
                    description: |-
                      Managed allows evictions only while all servers and stream replicas are healthy. Static always allows
                      maxUnavailable. Off creates no PodDisruptionBudget.
                    enum:
                    - Managed
                    - Static
                    - 'Off'
                    type: string
                type: object
              externalAccess:
                description: A LoadBalancer Service for each server. Clients learn all their addresses from any one.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations for each Service.
                    maxProperties: 64
                    type: object
                  domain:
                    description: |-
                      Each server advertises `<pod>.<domain>` to clients. Its Service is annotated with that name for
                      ExternalDNS.
                    maxLength: 200
                    minLength: 1
                    pattern: ^[a-z0-9][a-z0-9.-]*[a-z]$
                    type: string
                  externalTrafficPolicy:
                    description: External traffic policy. Requires type NodePort or LoadBalancer.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  loadBalancerClass:
                    description: Load balancer class.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: CIDRs that the load balancer admits. All if omitted.
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                required:
                - domain
                type: object
              gateway:
                description: |-
                  Joins other clusters in a super-cluster, which shares all accounts. Clusters with the same JetStream domain
                  also share one meta group. Disabled if omitted.
                nullable: true
                properties:
                  advertise:
                    description: |-
                      Address advertised to other clusters, as `host:port`. Defaults to the gateway Service. A host name is added
                      to a builtin or certManager certificate.
                    maxLength: 255
                    nullable: true
                    pattern: ^([a-z0-9.-]+|\[[0-9a-f:]+\]):[0-9]{1,5}$
                    type: string
                  allowFrom:
                    description: Peers that the NetworkPolicy admits to the gateway port, in addition to the pods of each clusterRef.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                    maxItems: 64
                    type: array
                  authSecretRef:
                    description: User and password that other clusters must present, and that this cluster presents to them.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      passwordKey:
                        default: password
                        description: Secret key that holds the password.
                        maxLength: 253
                        minLength: 1
                        type: string
                      usernameKey:
                        default: username
                        description: Secret key that holds the user name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  noTls:
                    default: false
                    description: Disables TLS on gateways. Requires authSecretRef.
                    type: boolean
                  port:
                    default: 7222
                    description: Gateway port.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  rejectUnknown:
                    default: true
                    description: Rejects clusters that are not listed in remotes.
                    type: boolean
                  remotes:
                    description: |-
                      The other clusters. An entry with this cluster's own name is ignored. Adding or removing one, or changing
                      its credentials, restarts the servers.
                    items:
                      description: Another cluster of the super-cluster.
                      properties:
                        authSecretRef:
                          description: User and password for this remote. Defaults to gateway.authSecretRef.
                          nullable: true
                          properties:
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            passwordKey:
                              default: password
                              description: Secret key that holds the password.
                              maxLength: 253
                              minLength: 1
                              type: string
                            usernameKey:
                              default: username
                              description: Secret key that holds the user name.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        caSecretRef:
                          description: The CA of the remote, if it differs from this cluster's. Every certificate that it signs can connect.
                          nullable: true
                          properties:
                            key:
                              default: ca.crt
                              description: Secret key that holds the certificates.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        clusterRef:
                          description: A NatsCluster, which must list this cluster by clusterRef too.
                          nullable: true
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
                        name:
                          description: The NATS cluster name of the remote. For a NatsCluster, that is its clusterName or metadata.name.
                          maxLength: 64
                          minLength: 1
                          pattern: ^[A-Za-z0-9_-]+$
                          type: string
                        port:
                          description: The gateway port of that NatsCluster. Defaults to this cluster's.
                          format: int32
                          maximum: 65535.0
                          minimum: 1.0
                          nullable: true
                          type: integer
                        urls:
                          description: Gateway addresses, as `nats://host:7222`, without credentials.
                          items:
                            maxLength: 300
                            pattern: ^(nats|tls)://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?$
                            type: string
                          maxItems: 16
                          minItems: 1
                          type: array
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: set exactly one of clusterRef and urls in a gateway remote
                        rule: has(self.clusterRef) != has(self.urls)
                      - message: 'port applies to a clusterRef: put the port into each of urls'
                        rule: has(self.clusterRef) || !has(self.port)
                      - message: 'a clusterRef brings the CA of that cluster: remove caSecretRef'
                        rule: '!has(self.clusterRef) || !has(self.caSecretRef)'
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  service:
                    default:
                      type: ClusterIP
                    description: The Service `<name>-gateway`.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations for the Service.
                        maxProperties: 64
                        type: object
                      externalTrafficPolicy:
                        description: External traffic policy. Requires type NodePort or LoadBalancer.
                        enum:
                        - Cluster
                        - Local
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels for the Service.
                        maxProperties: 64
                        type: object
                      loadBalancerClass:
                        description: Load balancer class. Requires type LoadBalancer.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
                        items:
                          maxLength: 64
                          minLength: 1
                          type: string
                        maxItems: 256
                        type: array
                      nodePort:
                        description: Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: Service type.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: service.loadBalancerClass needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                    - message: service.loadBalancerSourceRanges needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                    - message: service.nodePort needs service.type NodePort or LoadBalancer
                      rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                    - message: service.externalTrafficPolicy needs service.type NodePort or LoadBalancer
                      rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                  tls:
                    description: |-
                      Mutual TLS for gateways. Uses the built-in CA if omitted. The certificate needs the serverAuth and clientAuth
                      usages, and its Secret needs the CA.
                    nullable: true
                    properties:
                      builtin:
                        description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                        nullable: true
                        type: object
                      certManager:
                        description: Requests a certificate from cert-manager.
                        nullable: true
                        properties:
                          commonName:
                            description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          issuerRef:
                            description: The issuer.
                            properties:
                              group:
                                description: API group of the issuer. Defaults to cert-manager.io.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              kind:
                                description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              name:
                                description: Name of the issuer.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          publicNamesOnly:
                            default: false
                            description: |-
                              Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                              externalAccess, and is not allowed for routes.
                            type: boolean
                        required:
                        - issuerRef
                        type: object
                      dnsNames:
                        description: Additional names for a builtin or certManager certificate.
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^(\*\.)?[a-z0-9.-]*[a-z]$
                          type: string
                        maxItems: 32
                        type: array
                      secret:
                        description: Uses the certificate in a Secret.
                        nullable: true
                        properties:
                          caKey:
                            default: ca.crt
                            description: Secret key that holds the CA certificates used to verify peers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          certKey:
                            default: tls.crt
                            description: Secret key that holds the certificate chain.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keyKey:
                            default: tls.key
                            description: Secret key that holds the private key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      verify:
                        default: false
                        description: Requires a client certificate signed by the CA (mutual TLS). Gateways always do.
                        type: boolean
                    type: object
                    x-kubernetes-validations:
                    - message: 'name exactly one source of the certificate: builtin: {}, secret or certManager'
                      rule: '[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1'
                type: object
                x-kubernetes-validations:
                - message: set gateway.tls or gateway.noTls, but not both
                  rule: '!(has(self.tls) && self.noTls)'
                - message: 'without TLS, any server could join and read every account: set gateway.authSecretRef, or remove gateway.noTls'
                  rule: '!self.noTls || has(self.authSecretRef)'
                - message: 'caSecretRef of a gateway remote has no effect without TLS: remove it, or remove gateway.noTls'
                  rule: '!self.noTls || !has(self.remotes) || self.remotes.all(r, !has(r.caSecretRef))'
              hibernate:
                description: Stops all servers and keeps their volumes and other objects.
                type: boolean
              image:
                description: Server image. Defaults to the chart value defaults.natsImage.
                nullable: true
                properties:
                  digest:
                    description: Digest of the image, `sha256:...`. Wins over the tag.
                    maxLength: 71
                    nullable: true
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  pullPolicy:
                    description: Image pull policy. Defaults to IfNotPresent.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    description: Secrets with registry credentials.
                    items:
                      description: LocalObjectReference contains enough information to let you locate the referenced object inside the same namespace.
                      properties:
                        name:
                          description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                  repository:
                    description: Registry and name. The operator's default image when unset.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  tag:
                    description: Tag of the image.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9_.-]*$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: image.repository requires image.tag or image.digest
                  rule: '!has(self.repository) || has(self.tag) || has(self.digest)'
                - message: image.tag and image.digest require image.repository
                  rule: has(self.repository) || (!has(self.tag) && !has(self.digest))
              jetstream:
                description: JetStream settings. JetStream is disabled if omitted.
                nullable: true
                properties:
                  domain:
                    description: |-
                      JetStream domain, which separates the JetStream APIs of connected clusters. A change restarts the servers;
                      upgrade them first. Immutable with a gateway or a leafnode remote for the system account.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    pattern: ^[A-Za-z0-9_-]+$
                    type: string
                  enabled:
                    default: true
                    description: Enables JetStream.
                    type: boolean
                  encryption:
                    description: Encryption at rest. Cannot be removed once set.
                    nullable: true
                    properties:
                      cipher:
                        default: chacha
                        description: 'Cipher: chacha (ChaCha20-Poly1305) or aes (AES-GCM).'
                        enum:
                        - chacha
                        - aes
                        type: string
                      keySecretRef:
                        description: The Secret that holds the key.
                        properties:
                          key:
                            default: key
                            description: Key inside the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      previousKeySecretRef:
                        description: The Secret that holds the previous key, during a key rotation.
                        nullable: true
                        properties:
                          key:
                            default: key
                            description: Key inside the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - keySecretRef
                    type: object
                  fileStore:
                    default: {}
                    description: Settings for streams with file storage.
                    properties:
                      maxSize:
                        description: Total size of file streams per server, at most 95% of the volume. Defaults to 85% of the volume.
                        nullable: true
                        x-kubernetes-int-or-string: true
                      syncInterval:
                        description: |-
                          `always` (the default) syncs a message to disk before acknowledging it. With a duration, a machine
                          crash can lose the messages of that interval. Replicated streams always sync.
                        maxLength: 32
                        nullable: true
                        pattern: ^(always|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+)$
                        type: string
                    type: object
                  limits:
                    description: Server-wide limits, checked when a stream or consumer is created or updated.
                    nullable: true
                    properties:
                      batch:
                        description: Limits of atomic batches.
                        nullable: true
                        properties:
                          maxInflightPerStream:
                            description: Maximum number of open batches per stream.
                            format: int32
                            maximum: 1000000.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          maxInflightTotal:
                            description: Maximum number of open batches per server.
                            format: int32
                            maximum: 1000000.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          maxMessages:
                            description: Maximum number of messages in a batch.
                            format: int32
                            maximum: 1000000.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          timeout:
                            description: Idle time after which an open batch is abandoned.
                            maxLength: 32
                            nullable: true
                            pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                            type: string
                        type: object
                      defaultMaxConsumers:
                        description: Consumer limit for streams that do not set one.
                        format: int32
                        maximum: 1000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      duplicateWindow:
                        description: Longest duplicate window of a stream.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                      maxAckPending:
                        description: Maximum number of unacknowledged messages per consumer.
                        format: int32
                        maximum: 1000000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      maxHaAssets:
                        description: Maximum number of replicated streams per server.
                        format: int32
                        maximum: 1000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      maxRequestBatch:
                        description: Maximum batch size of a pull request.
                        format: int32
                        maximum: 1000000000.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                    type: object
                  maxOutstandingCatchup:
                    description: Maximum bytes in flight to replicas that are catching up.
                    nullable: true
                    x-kubernetes-int-or-string: true
                  memoryStore:
                    default: {}
                    description: Settings for streams with memory storage.
                    properties:
                      maxSize:
                        description: |-
                          Total size of memory streams per server, at most 75% of the memory limit. Defaults to 25% of the
                          limit, or 256Mi without one. 0 disables memory streams.
                        nullable: true
                        x-kubernetes-int-or-string: true
                    type: object
                  rebalance:
                    description: Moves replicas and leaders until the servers are evenly loaded. Enabled if omitted.
                    nullable: true
                    properties:
                      enabled:
                        default: true
                        description: Enables rebalancing.
                        type: boolean
                      interval:
                        description: Pause between two moves, from 100ms to 1h. Defaults to 1s.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                      maxRate:
                        description: Average bytes that moves may copy per second. Defaults to 32Mi.
                        nullable: true
                        x-kubernetes-int-or-string: true
                      paused:
                        default: false
                        description: Starts no further move. The status still shows how many are pending.
                        type: boolean
                    type: object
                  requestQueueLimit:
                    description: Maximum number of queued JetStream API requests.
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  uniqueTag:
                    description: |-
                      Server tag prefix, such as `az:`. The replicas of a stream are placed on servers whose tags with this
                      prefix differ.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    pattern: ^[^\s\x00-\x1f]+$
                    type: string
                  upgrade:
                    description: When an upgrade is finalized. Until then, the servers can return to the previous image.
                    nullable: true
                    properties:
                      finalizeAfter:
                        description: How long every server must have run the new image. 0s finalizes as soon as all do. Defaults to 24h.
                        maxLength: 32
                        nullable: true
                        pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                        type: string
                      hold:
                        default: false
                        description: Keeps an upgrade from being finalized, whatever finalizeAfter says.
                        type: boolean
                    type: object
                  zoneTag:
                    description: |-
                      Tags each server with its node's zone, for stream placement. Disabled if omitted. Adding or removing
                      it restarts the pods. Requires the chart value rbac.scope=cluster.
                    nullable: true
                    properties:
                      prefix:
                        default: 'az:'
                        description: Prefix of the server tag. The zone is appended, as in `az:eu-west-1a`.
                        maxLength: 32
                        minLength: 1
                        pattern: ^[a-z0-9_:-]+$
                        type: string
                      topologyKey:
                        default: topology.kubernetes.io/zone
                        description: Node label that holds the zone.
                        maxLength: 317
                        minLength: 1
                        type: string
                      unique:
                        default: true
                        description: |-
                          Places each replica of a stream in a different zone, so a stream cannot have more replicas than there
                          are zones. Ignored if jetstream.uniqueTag is set.
                        type: boolean
                    type: object
                type: object
              lameDuck:
                default:
                  duration: 30s
                  gracePeriod: 10s
                description: How a stopping server drains its clients.
                properties:
                  duration:
                    default: 30s
                    description: Period over which clients are disconnected. At least 30s.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  gracePeriod:
                    default: 10s
                    description: Delay between notifying clients and disconnecting the first one.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: lameDuck.duration must be at least 30s
                  rule: self.duration.matches('[dw]') || duration(self.duration) >= duration('30s')
                - message: lameDuck.gracePeriod must be shorter than lameDuck.duration
                  rule: self.duration.matches('[dw]') || self.gracePeriod.matches('[dw]') || duration(self.gracePeriod) < duration(self.duration)
              leafnodes:
                description: |-
                  Leafnode listener and remotes. Each leafnode connection joins one account to a hub. Adding or
                  removing this section restarts the servers.
                nullable: true
                properties:
                  listener:
                    description: Accepts leafnodes, which log in as users of the cluster's accounts. No port is opened if omitted.
                    nullable: true
                    properties:
                      advertise:
                        description: |-
                          Address advertised to leafnodes, as `host:port`. None if omitted. A host name is added to a builtin or
                          certManager certificate.
                        maxLength: 255
                        nullable: true
                        pattern: ^([a-z0-9.-]+|\[[0-9a-f:]+\]):[0-9]{1,5}$
                        type: string
                      allowAnonymous:
                        default: false
                        description: |-
                          Confirms that leafnodes may connect without credentials. Required with auth.mode None or clients.noAuthUser,
                          unless tls.verify is set and websocket is not.
                        type: boolean
                      allowFrom:
                        description: |-
                          Peers that the NetworkPolicy admits to the leafnode port. Defaults to this namespace and allowedNamespaces,
                          or to every address if the Service is a load balancer or node port.
                        items:
                          description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                              properties:
                                cidr:
                                  description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                  type: string
                                except:
                                  description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                  items:
                                    type: string
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: |-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                                If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                            podSelector:
                              description: |-
                                podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                                If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                        maxItems: 64
                        nullable: true
                        type: array
                      allowedNamespaces:
                        description: |-
                          Other namespaces whose NatsClusters may name this one in a clusterRef. They get its address and CA, and
                          still need a user. None if omitted.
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
                      noTls:
                        default: false
                        description: Disables TLS. Passwords then cross the network in clear text.
                        type: boolean
                      port:
                        default: 7422
                        description: Leafnode port.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        type: integer
                      service:
                        default:
                          type: ClusterIP
                        description: The Service `<name>-leafnodes`.
                        properties:
                          annotations:
                            additionalProperties:
                              type: string
                            description: Annotations for the Service.
                            maxProperties: 64
                            type: object
                          externalTrafficPolicy:
                            description: External traffic policy. Requires type NodePort or LoadBalancer.
                            enum:
                            - Cluster
                            - Local
                            nullable: true
                            type: string
                          labels:
                            additionalProperties:
                              type: string
                            description: Labels for the Service.
                            maxProperties: 64
                            type: object
                          loadBalancerClass:
                            description: Load balancer class. Requires type LoadBalancer.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          loadBalancerSourceRanges:
                            description: CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
                            items:
                              maxLength: 64
                              minLength: 1
                              type: string
                            maxItems: 256
                            type: array
                          nodePort:
                            description: Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            nullable: true
                            type: integer
                          type:
                            default: ClusterIP
                            description: Service type.
                            enum:
                            - ClusterIP
                            - NodePort
                            - LoadBalancer
                            type: string
                        type: object
                        x-kubernetes-validations:
                        - message: service.loadBalancerClass needs service.type LoadBalancer
                          rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                        - message: service.loadBalancerSourceRanges needs service.type LoadBalancer
                          rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                        - message: service.nodePort needs service.type NodePort or LoadBalancer
                          rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                        - message: service.externalTrafficPolicy needs service.type NodePort or LoadBalancer
                          rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                      tls:
                        description: TLS for leafnode connections. Uses the built-in CA if omitted.
                        nullable: true
                        properties:
                          builtin:
                            description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                            nullable: true
                            type: object
                          certManager:
                            description: Requests a certificate from cert-manager.
                            nullable: true
                            properties:
                              commonName:
                                description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                                maxLength: 64
                                minLength: 1
                                nullable: true
                                type: string
                              issuerRef:
                                description: The issuer.
                                properties:
                                  group:
                                    description: API group of the issuer. Defaults to cert-manager.io.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  kind:
                                    description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                    maxLength: 63
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  name:
                                    description: Name of the issuer.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - name
                                type: object
                              publicNamesOnly:
                                default: false
                                description: |-
                                  Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                                  externalAccess, and is not allowed for routes.
                                type: boolean
                            required:
                            - issuerRef
                            type: object
                          dnsNames:
                            description: Additional names for a builtin or certManager certificate.
                            items:
                              maxLength: 253
                              minLength: 1
                              pattern: ^(\*\.)?[a-z0-9.-]*[a-z]$
                              type: string
                            maxItems: 32
                            type: array
                          secret:
                            description: Uses the certificate in a Secret.
                            nullable: true
                            properties:
                              caKey:
                                default: ca.crt
                                description: Secret key that holds the CA certificates used to verify peers.
                                maxLength: 253
                                minLength: 1
                                type: string
                              certKey:
                                default: tls.crt
                                description: Secret key that holds the certificate chain.
                                maxLength: 253
                                minLength: 1
                                type: string
                              keyKey:
                                default: tls.key
                                description: Secret key that holds the private key.
                                maxLength: 253
                                minLength: 1
                                type: string
                              name:
                                description: Name of the Secret.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          verify:
                            default: false
                            description: Requires a client certificate signed by the CA (mutual TLS). Gateways always do.
                            type: boolean
                        type: object
                        x-kubernetes-validations:
                        - message: 'name exactly one source of the certificate: builtin: {}, secret or certManager'
                          rule: '[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1'
                    type: object
                    x-kubernetes-validations:
                    - message: set leafnodes.listener.tls or leafnodes.listener.noTls, but not both
                      rule: '!(has(self.tls) && self.noTls)'
                  remotes:
                    description: Hubs that every server connects to. Changes need no restart.
                    items:
                      description: A hub.
                      properties:
                        account:
                          description: |-
                            The local account to connect, by its name in NATS; in auth.mode Jwt, its public key. Required unless
                            auth.mode is None or Token.
                          maxLength: 128
                          minLength: 1
                          nullable: true
                          pattern: ^[A-Za-z0-9_-]+$
                          type: string
                        authSecretRef:
                          description: User and password on the hub. The Secret of a NatsUser has these keys.
                          nullable: true
                          properties:
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            passwordKey:
                              default: password
                              description: Secret key that holds the password.
                              maxLength: 253
                              minLength: 1
                              type: string
                            usernameKey:
                              default: username
                              description: Secret key that holds the user name.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        caSecretRef:
                          description: The CA of the hub. With it, the link uses TLS. Defaults to the CAs of the image.
                          nullable: true
                          properties:
                            key:
                              default: ca.crt
                              description: Secret key that holds the certificates.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        certificateSecretName:
                          description: Secret with a client certificate, in tls.crt and tls.key. With it, the link uses TLS.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        clusterRef:
                          description: |-
                            A NatsCluster with a leafnode listener. In another namespace, it must list this one in
                            leafnodes.listener.allowedNamespaces.
                          nullable: true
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
                        credentialsSecretRef:
                          description: A credentials file with a user JWT and its seed.
                          nullable: true
                          properties:
                            key:
                              description: Key inside the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - key
                          - name
                          type: object
                        denyExports:
                          description: Subjects that are not sent to the hub.
                          items:
                            maxLength: 256
                            minLength: 1
                            type: string
                          maxItems: 64
                          type: array
                        denyImports:
                          description: Subjects that are not accepted from the hub.
                          items:
                            maxLength: 256
                            minLength: 1
                            type: string
                          maxItems: 64
                          type: array
                        handshakeFirst:
                          default: false
                          description: Performs the TLS handshake before the hub sends INFO.
                          type: boolean
                        name:
                          description: Name of the link in the status and in events.
                          maxLength: 64
                          minLength: 1
                          pattern: ^[A-Za-z0-9_-]+$
                          type: string
                        nkeySecretRef:
                          description: The NKey seed of a user on the hub.
                          nullable: true
                          properties:
                            key:
                              description: Key inside the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                            name:
                              description: Name of the Secret.
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - key
                          - name
                          type: object
                        trustStamps:
                          description: Keeps the stamps of the hub's messages. Otherwise they name this link as their publisher.
                          type: boolean
                        urls:
                          description: Addresses of the hub, as `nats-leaf://`, `tls://`, `ws://` or `wss://` URLs without credentials.
                          items:
                            maxLength: 512
                            pattern: ^(nats|nats-leaf|tls|ws|wss)://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9._~/-]*)?$
                            type: string
                          maxItems: 16
                          minItems: 1
                          type: array
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: set exactly one of clusterRef and urls in a leafnode remote
                        rule: has(self.clusterRef) != has(self.urls)
                      - message: 'a clusterRef brings the CA of that cluster: remove caSecretRef'
                        rule: '!has(self.clusterRef) || !has(self.caSecretRef)'
                      - message: set at most one of authSecretRef, credentialsSecretRef and nkeySecretRef in a leafnode remote
                        rule: '[has(self.authSecretRef), has(self.credentialsSecretRef), has(self.nkeySecretRef)].filter(x, x).size() <= 1'
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
              monitoring:
                default:
                  port: 8222
                description: HTTP monitoring endpoint.
                properties:
                  port:
                    default: 8222
                    description: Port for /healthz, /metrics, /varz and the other monitoring endpoints.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  service:
                    description: |-
                      The Service `<name>-monitoring`. None if omitted. The port has no authentication, and admits only the
                      peers in networkPolicy.monitoringFrom from outside the namespace.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations for the Service.
                        maxProperties: 64
                        type: object
                      externalTrafficPolicy:
                        description: External traffic policy. Requires type NodePort or LoadBalancer.
                        enum:
                        - Cluster
                        - Local
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels for the Service.
                        maxProperties: 64
                        type: object
                      loadBalancerClass:
                        description: Load balancer class. Requires type LoadBalancer.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
                        items:
                          maxLength: 64
                          minLength: 1
                          type: string
                        maxItems: 256
                        type: array
                      nodePort:
                        description: Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: Service type.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: service.loadBalancerClass needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                    - message: service.loadBalancerSourceRanges needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                    - message: service.nodePort needs service.type NodePort or LoadBalancer
                      rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                    - message: service.externalTrafficPolicy needs service.type NodePort or LoadBalancer
                      rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                type: object
              mqtt:
                description: MQTT listener. Requires JetStream. Disabled if omitted.
                nullable: true
                properties:
                  ackWait:
                    description: Time after which an unacknowledged QoS 1 or 2 message is sent again. Defaults to 30s.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  allowAnonymous:
                    default: false
                    description: |-
                      Confirms that MQTT clients may connect without credentials. Required with auth.mode None or
                      clients.noAuthUser, unless noAuthUser is set here, or tls.verify is set and websocket is not.
                    type: boolean
                  allowFrom:
                    description: |-
                      Peers that the NetworkPolicy admits to the MQTT port. Defaults to this namespace and allowedNamespaces, or to
                      every address if the Service is a load balancer or node port.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                    maxItems: 64
                    nullable: true
                    type: array
                  maxAckPending:
                    description: Maximum number of unacknowledged messages per subscription. Defaults to 1024.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  noAuthUser:
                    description: User assigned to MQTT clients that send no credentials. Requires auth.allowAnonymous.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  noTls:
                    description: |-
                      Confirms that passwords may cross the network in clear text. Required without tls if the Service is a load
                      balancer or node port.
                    type: boolean
                  port:
                    default: 1883
                    description: MQTT port.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  service:
                    default:
                      type: ClusterIP
                    description: The Service `<name>-mqtt`.
                    properties:
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations for the Service.
                        maxProperties: 64
                        type: object
                      externalTrafficPolicy:
                        description: External traffic policy. Requires type NodePort or LoadBalancer.
                        enum:
                        - Cluster
                        - Local
                        nullable: true
                        type: string
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels for the Service.
                        maxProperties: 64
                        type: object
                      loadBalancerClass:
                        description: Load balancer class. Requires type LoadBalancer.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      loadBalancerSourceRanges:
                        description: CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
                        items:
                          maxLength: 64
                          minLength: 1
                          type: string
                        maxItems: 256
                        type: array
                      nodePort:
                        description: Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
                        format: int32
                        maximum: 65535.0
                        minimum: 1.0
                        nullable: true
                        type: integer
                      type:
                        default: ClusterIP
                        description: Service type.
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - message: service.loadBalancerClass needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                    - message: service.loadBalancerSourceRanges needs service.type LoadBalancer
                      rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                    - message: service.nodePort needs service.type NodePort or LoadBalancer
                      rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                    - message: service.externalTrafficPolicy needs service.type NodePort or LoadBalancer
                      rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
                  streamReplicas:
                    description: Replicas of the streams that hold sessions and messages. Defaults to the number of servers, up to 3.
                    format: int32
                    maximum: 5.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  tls:
                    description: TLS for MQTT connections. Disabled if omitted.
                    nullable: true
                    properties:
                      builtin:
                        description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                        nullable: true
                        type: object
                      certManager:
                        description: Requests a certificate from cert-manager.
                        nullable: true
                        properties:
                          commonName:
                            description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          issuerRef:
                            description: The issuer.
                            properties:
                              group:
                                description: API group of the issuer. Defaults to cert-manager.io.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              kind:
                                description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              name:
                                description: Name of the issuer.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          publicNamesOnly:
                            default: false
                            description: |-
                              Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                              externalAccess, and is not allowed for routes.
                            type: boolean
                        required:
                        - issuerRef
                        type: object
                      dnsNames:
                        description: Additional names for a builtin or certManager certificate.
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^(\*\.)?[a-z0-9.-]*[a-z]$
                          type: string
                        maxItems: 32
                        type: array
                      secret:
                        description: Uses the certificate in a Secret.
                        nullable: true
                        properties:
                          caKey:
                            default: ca.crt
                            description: Secret key that holds the CA certificates used to verify peers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          certKey:
                            default: tls.crt
                            description: Secret key that holds the certificate chain.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keyKey:
                            default: tls.key
                            description: Secret key that holds the private key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      verify:
                        default: false
                        description: Requires a client certificate signed by the CA (mutual TLS). Gateways always do.
                        type: boolean
                    type: object
                    x-kubernetes-validations:
                    - message: 'name exactly one source of the certificate: builtin: {}, secret or certManager'
                      rule: '[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1'
                type: object
              networkPolicy:
                description: |-
                  Restricts connections to all ports of the server pods. If omitted, only the monitoring port is restricted, or
                  nothing if another NetworkPolicy selects the pods.
                nullable: true
                properties:
                  clientsFrom:
                    description: |-
                      Peers that may use the client and WebSocket ports. Defaults to this namespace and allowedNamespaces, or to
                      every address if the cluster has a load balancer or node port.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                    maxItems: 64
                    nullable: true
                    type: array
                  monitoringFrom:
                    description: Peers that may use the monitoring port besides this namespace and the operator, such as Prometheus.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                    maxItems: 64
                    type: array
                  routesFrom:
                    description: Additional peers that may use the route port, for routes.extraRoutes.
                    items:
                      description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                          properties:
                            cidr:
                              description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                              type: string
                            except:
                              description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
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
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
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
                    maxItems: 64
                    type: array
                type: object
              nodeSelector:
                additionalProperties:
                  type: string
                description: Node selector of the pods.
                maxProperties: 64
                type: object
              podSecurityContext:
                description: Replaces the restricted security context of the pods.
                nullable: true
                properties:
                  appArmorProfile:
                    description: appArmorProfile is the AppArmor options to use by the containers in this pod. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile loaded on the node that should be used. The profile must be preconfigured on the node to work. Must match the loaded name of the profile. Must be set if and only if type is "Localhost".
                        type: string
                      type:
                        description: |-
                          type indicates which kind of AppArmor profile will be applied. Valid options are:
                            Localhost - a profile pre-loaded on the node.
                            RuntimeDefault - the container runtime's default profile.
                            Unconfined - no AppArmor enforcement.
                        type: string
                    required:
                    - type
                    type: object
                  fsGroup:
                    description: |-
                      A special supplemental group that applies to all containers in a pod. Some volume types allow the Kubelet to change the ownership of that volume to be owned by the pod:

                      1. The owning GID will be the FSGroup 2. The setgid bit is set (new files created in the volume will be owned by FSGroup) 3. The permission bits are OR'd with rw-rw----

                      If unset, the Kubelet will not modify the ownership and permissions of any volume. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  fsGroupChangePolicy:
                    description: 'fsGroupChangePolicy defines behavior of changing ownership and permission of the volume before being exposed inside Pod. This field will only apply to volume types which support fsGroup based ownership(and permissions). It will have no effect on ephemeral volume types such as: secret, configmaps and emptydir. Valid values are "OnRootMismatch" and "Always". If not specified, "Always" is used. Note that this field cannot be set when spec.os.name is windows.'
                    type: string
                  runAsGroup:
                    description: The GID to run the entrypoint of the container process. Uses runtime default if unset. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  runAsNonRoot:
                    description: Indicates that the container must run as a non-root user. If true, the Kubelet will validate the image at runtime to ensure that it does not run as UID 0 (root) and fail to start the container if it does. If unset or false, no such validation will be performed. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                    type: boolean
                  runAsUser:
                    description: The UID to run the entrypoint of the container process. Defaults to user specified in image metadata if unspecified. May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    format: int64
                    type: integer
                  seLinuxChangePolicy:
                    description: |-
                      seLinuxChangePolicy defines how the container's SELinux label is applied to all volumes used by the Pod. It has no effect on nodes that do not support SELinux or to volumes does not support SELinux. Valid values are "MountOption" and "Recursive".

                      "Recursive" means relabeling of all files on all Pod volumes by the container runtime. This may be slow for large volumes, but allows mixing privileged and unprivileged Pods sharing the same volume on the same node.

                      "MountOption" mounts all eligible Pod volumes with `-o context` mount option. This requires all Pods that share the same volume to use the same SELinux label. It is not possible to share the same volume among privileged and unprivileged Pods. Eligible volumes are in-tree FibreChannel and iSCSI volumes, and all CSI volumes whose CSI driver announces SELinux support by setting spec.seLinuxMount: true in their CSIDriver instance. Other volumes are always re-labelled recursively.

                      If not specified, "MountOption" is used.

                      This field affects only Pods that have SELinux label set, either in PodSecurityContext or in SecurityContext of all containers.

                      All Pods that use the same volume should use the same seLinuxChangePolicy, otherwise some pods can get stuck in ContainerCreating state. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  seLinuxOptions:
                    description: The SELinux context to be applied to all containers. If unspecified, the container runtime will allocate a random SELinux context for each container.  May also be set in SecurityContext.  If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence for that container. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      level:
                        description: Level is SELinux level label that applies to the container.
                        type: string
                      role:
                        description: Role is a SELinux role label that applies to the container.
                        type: string
                      type:
                        description: Type is a SELinux type label that applies to the container.
                        type: string
                      user:
                        description: User is a SELinux user label that applies to the container.
                        type: string
                    type: object
                  seccompProfile:
                    description: The seccomp options to use by the containers in this pod. Note that this field cannot be set when spec.os.name is windows.
                    properties:
                      localhostProfile:
                        description: localhostProfile indicates a profile defined in a file on the node should be used. The profile must be preconfigured on the node to work. Must be a descending path, relative to the kubelet's configured seccomp profile location. Must be set if type is "Localhost". Must NOT be set for any other type.
                        type: string
                      type:
                        description: |-
                          type indicates which kind of seccomp profile will be applied. Valid options are:

                          Localhost - a profile defined in a file on the node should be used. RuntimeDefault - the container runtime default profile should be used. Unconfined - no profile should be applied.
                        type: string
                    required:
                    - type
                    type: object
                  supplementalGroups:
                    description: A list of groups applied to the first process run in each container, in addition to the container's primary GID and fsGroup (if specified).  If the SupplementalGroupsPolicy feature is enabled, the supplementalGroupsPolicy field determines whether these are in addition to or instead of any group memberships defined in the container image. If unspecified, no additional groups are added, though group memberships defined in the container image may still be used, depending on the supplementalGroupsPolicy field. Note that this field cannot be set when spec.os.name is windows.
                    items:
                      format: int64
                      type: integer
                    type: array
                  supplementalGroupsPolicy:
                    description: Defines how supplemental groups of the first container processes are calculated. Valid values are "Merge" and "Strict". If not specified, "Merge" is used. (Alpha) Using the field requires the SupplementalGroupsPolicy feature gate to be enabled and the container runtime must implement support for this feature. Note that this field cannot be set when spec.os.name is windows.
                    type: string
                  sysctls:
                    description: Sysctls hold a list of namespaced sysctls used for the pod. Pods with unsupported sysctls (by the container runtime) might fail to launch. Note that this field cannot be set when spec.os.name is windows.
                    items:
                      description: Sysctl defines a kernel parameter to be set
                      properties:
                        name:
                          description: Name of a property to set
                          type: string
                        value:
                          description: Value of a property to set
                          type: string
                      required:
                      - name
                      - value
                      type: object
                    type: array
                  windowsOptions:
                    description: The Windows specific settings applied to all containers. If unspecified, the options within a container's SecurityContext will be used. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence. Note that this field cannot be set when spec.os.name is linux.
                    properties:
                      gmsaCredentialSpec:
                        description: GMSACredentialSpec is where the GMSA admission webhook (https://github.com/kubernetes-sigs/windows-gmsa) inlines the contents of the GMSA credential spec named by the GMSACredentialSpecName field.
                        type: string
                      gmsaCredentialSpecName:
                        description: GMSACredentialSpecName is the name of the GMSA credential spec to use.
                        type: string
                      hostProcess:
                        description: HostProcess determines if a container should be run as a 'Host Process' container. All of a Pod's containers must have the same effective HostProcess value (it is not allowed to have a mix of HostProcess containers and non-HostProcess containers). In addition, if HostProcess is true then HostNetwork must also be set to true.
                        type: boolean
                      runAsUserName:
                        description: The UserName in Windows to run the entrypoint of the container process. Defaults to the user specified in image metadata if unspecified. May also be set in PodSecurityContext. If set in both SecurityContext and PodSecurityContext, the value specified in SecurityContext takes precedence.
                        type: string
                    type: object
                type: object
              podTemplate:
                description: Labels, annotations and a PodSpec overlay for the pods. A change restarts the servers.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Pod annotations. The operator's own annotations take precedence.
                    maxProperties: 64
                    type: object
                  labels:
                    additionalProperties:
                      type: string
                    description: Pod labels. The operator's own labels take precedence.
                    maxProperties: 64
                    type: object
                  spec:
                    description: |-
                      A Kubernetes PodSpec that is merged over the generated one, for environment variables, sidecars, init
                      containers and volumes. Lists are merged by name, and the server's container is `nats`.
                    nullable: true
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              priorityClassName:
                description: Priority class of the pods.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              replicas:
                default: 3
                description: |-
                  Number of servers. Use 3 or 5 for replicated streams. With JetStream, lowering it first moves streams
                  off the departing servers, and is blocked if they would not fit.
                format: int32
                maximum: 35.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: to stop all servers and keep their data, set hibernate to true and leave replicas as it is
                  rule: self != 0
              resources:
                description: CPU and memory of each server. If omitted, requests and limits are 1 CPU and 1Gi.
                nullable: true
                properties:
                  limits:
                    additionalProperties:
                      maxItems: 0
                      maxProperties: 0
                      minItems: 1
                      minProperties: 1
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,2})?$
                      x-kubernetes-preserve-unknown-fields: true
                    description: Resource limits, as numbers or quantities.
                    maxProperties: 16
                    type: object
                  requests:
                    additionalProperties:
                      maxItems: 0
                      maxProperties: 0
                      minItems: 1
                      minProperties: 1
                      minimum: 0.0
                      not:
                        enum:
                        - true
                        - false
                      pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,2})?$
                      x-kubernetes-preserve-unknown-fields: true
                    description: Resource requests, as numbers or quantities.
                    maxProperties: 16
                    type: object
                type: object
              routes:
                default:
                  port: 6222
                  poolSize: 3
                  noAdvertise: true
                  useFqdn: false
                description: Connections between the servers of the cluster.
                properties:
                  accounts:
                    description: Accounts that get a route connection of their own.
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                  authSecretRef:
                    description: User and password that servers use with each other.
                    nullable: true
                    properties:
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                      passwordKey:
                        default: password
                        description: Secret key that holds the password.
                        maxLength: 253
                        minLength: 1
                        type: string
                      usernameKey:
                        default: username
                        description: Secret key that holds the user name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  extraRoutes:
                    description: URLs of additional servers, as `nats-route://host:port`.
                    items:
                      maxLength: 512
                      minLength: 1
                      pattern: ^(nats-route|nats|tls)://.+$
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                  generatePassword:
                    description: |-
                      Generates a route password if authSecretRef is omitted. Defaults to true unless routes use the built-in CA
                      and no listener verifies client certificates with it.
                    nullable: true
                    type: boolean
                  noAdvertise:
                    default: true
                    description: Does not advertise the other servers' addresses to clients. Ignored with externalAccess.
                    type: boolean
                  poolSize:
                    default: 3
                    description: Number of route connections between two servers. -1 disables pooling.
                    format: int32
                    maximum: 64.0
                    minimum: -1.0
                    type: integer
                    x-kubernetes-validations:
                    - message: set routes.poolSize to the number of connections between two servers, or to -1 for one without pooling
                      rule: self != 0
                  port:
                    default: 6222
                    description: Route port.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  tls:
                    description: Mutual TLS for routes. Uses the built-in CA if omitted.
                    nullable: true
                    properties:
                      builtin:
                        description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                        nullable: true
                        type: object
                      certManager:
                        description: Requests a certificate from cert-manager. The issuer must fill ca.crt, as a CA issuer does.
                        nullable: true
                        properties:
                          commonName:
                            description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          issuerRef:
                            description: The issuer.
                            properties:
                              group:
                                description: API group of the issuer. Defaults to cert-manager.io.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              kind:
                                description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              name:
                                description: Name of the issuer.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          publicNamesOnly:
                            default: false
                            description: |-
                              Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                              externalAccess, and is not allowed for routes.
                            type: boolean
                        required:
                        - issuerRef
                        type: object
                      disabled:
                        default: false
                        description: Disables TLS on routes.
                        type: boolean
                      secret:
                        description: Uses the certificate in a Secret. It needs both the serverAuth and clientAuth usages.
                        nullable: true
                        properties:
                          caKey:
                            default: ca.crt
                            description: Secret key that holds the CA certificates used to verify peers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          certKey:
                            default: tls.crt
                            description: Secret key that holds the certificate chain.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keyKey:
                            default: tls.key
                            description: Secret key that holds the private key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'choose exactly one of builtin: {}, secret, certManager and disabled: true in routes.tls'
                      rule: '[has(self.builtin), has(self.secret), has(self.certManager), self.disabled].filter(x, x).size() == 1'
                  useFqdn:
                    default: false
                    description: Appends the Kubernetes cluster domain to route host names.
                    type: boolean
                type: object
              runtimeClassName:
                description: Runtime class of the pods.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              serverNamePrefix:
                description: Prefix added to the pod name to form the server name. Immutable in a replicated JetStream cluster.
                maxLength: 32
                pattern: ^[A-Za-z0-9_-]*$
                type: string
              service:
                default:
                  type: ClusterIP
                description: The Service for client connections.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations for the Service.
                    maxProperties: 64
                    type: object
                  externalTrafficPolicy:
                    description: External traffic policy. Requires type NodePort or LoadBalancer.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels for the Service.
                    maxProperties: 64
                    type: object
                  loadBalancerClass:
                    description: Load balancer class. Requires type LoadBalancer.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: CIDRs that the load balancer admits. All if omitted. Requires type LoadBalancer.
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 256
                    type: array
                  nodePort:
                    description: Fixed node port. Kubernetes picks one if omitted. Requires type NodePort or LoadBalancer.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  type:
                    default: ClusterIP
                    description: Service type.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: service.loadBalancerClass needs service.type LoadBalancer
                  rule: '!has(self.loadBalancerClass) || self.type == ''LoadBalancer'''
                - message: service.loadBalancerSourceRanges needs service.type LoadBalancer
                  rule: '!has(self.loadBalancerSourceRanges) || self.type == ''LoadBalancer'''
                - message: service.nodePort needs service.type NodePort or LoadBalancer
                  rule: '!has(self.nodePort) || self.type != ''ClusterIP'''
                - message: service.externalTrafficPolicy needs service.type NodePort or LoadBalancer
                  rule: '!has(self.externalTrafficPolicy) || self.type != ''ClusterIP'''
              serviceAccount:
                default:
                  create: true
                description: Service account of the pods. Its token is never mounted.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations for the created ServiceAccount.
                    maxProperties: 64
                    type: object
                  create:
                    default: true
                    description: Creates the ServiceAccount.
                    type: boolean
                  name:
                    description: Name of the ServiceAccount. Defaults to the NatsCluster's name.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: name an existing account in serviceAccount.name, or set serviceAccount.create to true
                  rule: self.create || has(self.name)
              storage:
                default:
                  retention:
                    whenDeleted: Retain
                    whenScaled: Retain
                description: Storage for JetStream data.
                properties:
                  ephemeral:
                    description: Uses an emptyDir instead of a PVC. A server's data is lost with its pod.
                    nullable: true
                    properties:
                      medium:
                        default: Disk
                        description: Disk or Memory. Memory counts against the server's memory limit.
                        enum:
                        - Disk
                        - Memory
                        type: string
                      sizeLimit:
                        description: Size limit of the emptyDir. If omitted, JetStream uses up to 75% of the node's free space.
                        maxLength: 24
                        minimum: 1.0
                        nullable: false
                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,2})?$
                        x-kubernetes-int-or-string: true
                    type: object
                  replaceAfterNodeLoss:
                    description: |-
                      Replaces a local volume whose Node has been deleted for this long, if all its streams have a current
                      majority on other servers. If omitted, the operator waits for you.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  retention:
                    default:
                      whenDeleted: Retain
                      whenScaled: Retain
                    description: Whether PVCs are kept when their server is removed.
                    properties:
                      whenDeleted:
                        default: Retain
                        description: Retain or Delete the PVCs, the CA and the credentials when the NatsCluster is deleted.
                        enum:
                        - Retain
                        - Delete
                        type: string
                      whenScaled:
                        default: Retain
                        description: Retain or Delete a server's PVC when it is scaled away. Hibernation always retains PVCs.
                        enum:
                        - Retain
                        - Delete
                        type: string
                    type: object
                  volume:
                    description: A PVC for each server. Defaults to 10Gi unless ephemeral is set.
                    nullable: true
                    properties:
                      accessModes:
                        default:
                        - ReadWriteOnce
                        description: Access modes of the PVCs.
                        items:
                          description: A PVC access mode.
                          enum:
                          - ReadWriteOnce
                          - ReadWriteOncePod
                          - ReadWriteMany
                          type: string
                        maxItems: 3
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: atomic
                      annotations:
                        additionalProperties:
                          type: string
                        description: Annotations for the PVCs.
                        maxProperties: 64
                        type: object
                      labels:
                        additionalProperties:
                          type: string
                        description: Labels for the PVCs. The operator's own labels take precedence.
                        maxProperties: 64
                        type: object
                      size:
                        default: 10Gi
                        description: Size of each PVC. It can be increased if the storage class allows expansion, but never decreased.
                        maxLength: 24
                        minimum: 1.0
                        nullable: false
                        pattern: ^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,2})?$
                        x-kubernetes-int-or-string: true
                      storageClassName:
                        description: Storage class. The Kubernetes default if omitted. A bound PVC keeps its class until you delete it.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                type: object
                x-kubernetes-validations:
                - message: choose one of storage.volume and storage.ephemeral
                  rule: '!(has(self.volume) && has(self.ephemeral))'
              suppliedSecrets:
                description: |-
                  Waits for the Secrets `<name>-operator` and `<name>-ca` instead of generating them. Supply them from a secret
                  store, so that a rebuilt cluster has the same NatsUser credentials and CA.
                type: boolean
              terminationGracePeriodSeconds:
                description: How long a pod may take to stop. Defaults to lameDuck.duration plus 30 seconds, and at least 60.
                format: int64
                maximum: 86400.0
                minimum: 1.0
                nullable: true
                type: integer
              tolerations:
                description: Tolerations of the pods.
                items:
                  description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                  properties:
                    effect:
                      description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                      type: string
                    key:
                      description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                      type: string
                    operator:
                      description: Operator represents a key's relationship to the value. Valid operators are Exists, Equal, Lt, and Gt. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category. Lt and Gt perform numeric comparisons (requires feature gate TaintTolerationComparisonOperators).
                      type: string
                    tolerationSeconds:
                      description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                      format: int64
                      type: integer
                    value:
                      description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                      type: string
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              topologySpreadConstraints:
                description: |-
                  Topology spread constraints of the pods. By default, pods are spread over nodes and zones where
                  possible.
                items:
                  description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                  properties:
                    labelSelector:
                      description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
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
                    matchLabelKeys:
                      description: |-
                        MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                        This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                      items:
                        type: string
                      type: array
                    maxSkew:
                      description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                    minDomains:
                      description: |-
                        MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                        For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                    nodeAffinityPolicy:
                      description: |-
                        NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                        If this value is nil, the behavior is equivalent to the Honor policy.
                      type: string
                    nodeTaintsPolicy:
                      description: |-
                        NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                        If this value is nil, the behavior is equivalent to the Ignore policy.
                      type: string
                    topologyKey:
                      description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                      type: string
                    whenUnsatisfiable:
                      description: |-
                        WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                          but giving higher precedence to topologies that would help reduce the
                          skew.
                        A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                      type: string
                  required:
                  - maxSkew
                  - topologyKey
                  - whenUnsatisfiable
                  type: object
                maxItems: 16
                nullable: true
                type: array
                x-kubernetes-list-type: atomic
              update:
                default:
                  strategy: Gated
                  readyTimeout: 15m
                  settle: 10s
                description: How pods are restarted when a change cannot be reloaded.
                properties:
                  readyTimeout:
                    default: 15m
                    description: How long a new pod may take to become ready before the rollout counts as stalled.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  settle:
                    default: 10s
                    description: How long a restarted pod must be ready before the next one is restarted.
                    maxLength: 32
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  strategy:
                    default: Gated
                    description: |-
                      Gated restarts one pod at a time while all other servers and replicas are healthy, the meta leader
                      last. Manual waits for the annotation myelin.dev/force-rollout to name each pod. Immediate skips the
                      health checks.
                    enum:
                    - Gated
                    - Manual
                    - Immediate
                    type: string
                type: object
              websocket:
                description: |-
                  WebSocket listener. Disabled if omitted. It also serves leafnodes and MQTT if their listeners are enabled,
                  and their tls and allowFrom do not apply to it.
                nullable: true
                properties:
                  advertise:
                    description: Address advertised to WebSocket clients, as `host:port`.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  allowedOrigins:
                    description: |-
                      Origins that browsers may connect from, such as `https://app.example.com`. If omitted, pages of other origins
                      need credentials of their own.
                    items:
                      maxLength: 512
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  compression:
                    default: false
                    description: Offers per-message compression.
                    type: boolean
                  handshakeTimeout:
                    description: How long the HTTP upgrade may take.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  jwtCookie:
                    description: Name of the cookie that holds a user JWT. Requires auth.mode Jwt.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                  noTls:
                    default: false
                    description: Serves unencrypted WebSocket, for use behind a proxy that terminates TLS.
                    type: boolean
                  nodePort:
                    description: Fixed node port on the client Service. Requires service.type NodePort or LoadBalancer.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  port:
                    default: 8080
                    description: WebSocket port.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  sameOrigin:
                    default: false
                    description: Requires a browser's Origin header to match the Host header.
                    type: boolean
                  tls:
                    description: TLS for WebSocket connections.
                    nullable: true
                    properties:
                      builtin:
                        description: 'Uses a certificate from the operator''s built-in CA. Write `builtin: {}`.'
                        nullable: true
                        type: object
                      certManager:
                        description: Requests a certificate from cert-manager.
                        nullable: true
                        properties:
                          commonName:
                            description: Common name of the certificate, which Vault and Venafi issuers require. None if omitted.
                            maxLength: 64
                            minLength: 1
                            nullable: true
                            type: string
                          issuerRef:
                            description: The issuer.
                            properties:
                              group:
                                description: API group of the issuer. Defaults to cert-manager.io.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              kind:
                                description: Kind of the issuer, such as ClusterIssuer. Defaults to Issuer.
                                maxLength: 63
                                minLength: 1
                                nullable: true
                                type: string
                              name:
                                description: Name of the issuer.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          publicNamesOnly:
                            default: false
                            description: |-
                              Leaves out the Service and pod names, which a public CA does not sign. Requires dnsNames or
                              externalAccess, and is not allowed for routes.
                            type: boolean
                        required:
                        - issuerRef
                        type: object
                      dnsNames:
                        description: Additional names for a builtin or certManager certificate.
                        items:
                          maxLength: 253
                          minLength: 1
                          pattern: ^(\*\.)?[a-z0-9.-]*[a-z]$
                          type: string
                        maxItems: 32
                        type: array
                      secret:
                        description: Uses the certificate in a Secret.
                        nullable: true
                        properties:
                          caKey:
                            default: ca.crt
                            description: Secret key that holds the CA certificates used to verify peers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          certKey:
                            default: tls.crt
                            description: Secret key that holds the certificate chain.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keyKey:
                            default: tls.key
                            description: Secret key that holds the private key.
                            maxLength: 253
                            minLength: 1
                            type: string
                          name:
                            description: Name of the Secret.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: 'name exactly one source of the certificate in websocket.tls: builtin: {}, secret or certManager'
                      rule: '[has(self.builtin), has(self.secret), has(self.certManager)].filter(x, x).size() == 1'
                type: object
                x-kubernetes-validations:
                - message: set websocket.tls, or set websocket.noTls to true if an Ingress terminates TLS, but not both
                  rule: has(self.tls) != self.noTls
            type: object
            x-kubernetes-validations:
            - message: 'clusterName cannot change once the cluster exists: restore the old value, or create a new NatsCluster'
              rule: has(self.clusterName) == has(oldSelf.clusterName) && (!has(self.clusterName) || self.clusterName == oldSelf.clusterName)
            - message: give clients.port, routes.port and monitoring.port three different numbers
              rule: self.clients.port != self.routes.port && self.clients.port != self.monitoring.port && self.routes.port != self.monitoring.port
            - message: 'no client could connect: add an account with a user to auth.accounts, set allowedNamespaces to use only NatsAccounts, or disable authentication with auth.mode None and auth.allowAnonymous true'
              rule: self.auth.mode != 'Config' || has(self.allowedNamespaces) || (has(self.auth.accounts) && self.auth.accounts.exists(a, has(a.users) && size(a.users) > 0))
            - message: give websocket.port a number that no other listener uses
              rule: '!has(self.websocket) || !(self.websocket.port in [self.clients.port, self.routes.port, self.monitoring.port])'
            - message: websocket.nodePort needs service.type NodePort or LoadBalancer
              rule: '!has(self.websocket) || !has(self.websocket.nodePort) || self.service.type != ''ClusterIP'''
            - message: give gateway.port a number that no other listener uses
              rule: '!has(self.gateway) || !(self.gateway.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0])'
            - message: give mqtt.port a number that no other listener uses
              rule: '!has(self.mqtt) || !(self.mqtt.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0, has(self.gateway) ? self.gateway.port : 0])'
            - message: give leafnodes.listener.port a number that no other listener uses
              rule: '!has(self.leafnodes) || !has(self.leafnodes.listener) || !(self.leafnodes.listener.port in [self.clients.port, self.routes.port, self.monitoring.port, has(self.websocket) ? self.websocket.port : 0, has(self.gateway) ? self.gateway.port : 0, has(self.mqtt) ? self.mqtt.port : 0])'
            - message: 'leafnodes could connect without credentials, as clients can: set leafnodes.listener.tls.verify and no websocket, or confirm with leafnodes.listener.allowAnonymous'
              rule: '!has(self.leafnodes) || !has(self.leafnodes.listener) || (self.auth.mode != ''None'' && !has(self.clients.noAuthUser)) || self.leafnodes.listener.allowAnonymous || (has(self.leafnodes.listener.tls) && self.leafnodes.listener.tls.verify && !has(self.websocket))'
            - message: set account in each of leafnodes.remotes to the local account that it connects
              rule: '!has(self.leafnodes) || !has(self.leafnodes.remotes) || self.auth.mode in [''None'', ''Token''] || self.leafnodes.remotes.all(r, has(r.account))'
            - message: 'MQTT stores its sessions in JetStream: set jetstream: {}, or remove mqtt'
              rule: '!has(self.mqtt) || (has(self.jetstream) && self.jetstream.enabled)'
            - message: 'MQTT clients could connect without credentials: set mqtt.tls.verify and no websocket, or confirm with mqtt.allowAnonymous'
              rule: '!has(self.mqtt) || (self.auth.mode != ''None'' && !has(self.clients.noAuthUser)) || self.mqtt.allowAnonymous || has(self.mqtt.noAuthUser) || (has(self.mqtt.tls) && self.mqtt.tls.verify && !has(self.websocket))'
            - message: 'mqtt.streamReplicas exceeds the number of servers: lower it, or raise replicas'
              rule: '!has(self.mqtt) || !has(self.mqtt.streamReplicas) || self.mqtt.streamReplicas <= self.replicas'
            - message: 'mqtt.noAuthUser lets clients in without a password: set auth.allowAnonymous to true as well, or remove noAuthUser'
              rule: '!has(self.mqtt) || !has(self.mqtt.noAuthUser) || self.auth.allowAnonymous'
            - message: 'backup copies JetStream''s streams: set jetstream: {}, or remove backup'
              rule: '!has(self.backup) || (has(self.jetstream) && self.jetstream.enabled)'
            - message: 'the store is encrypted, so its backup must be too: set backup.keySecretRef'
              rule: '!has(self.backup) || has(self.backup.keySecretRef) || !has(self.jetstream) || !has(self.jetstream.encryption)'
            - message: 'bootstrap.restore reads the bucket in backup.url: set backup, or remove bootstrap'
              rule: '!has(self.bootstrap) || has(self.backup)'
            - message: 'the console would log in without the certificate that clients.tls.verify requires: confirm with a websocket section, or remove console'
              rule: '!has(self.console) || has(self.websocket) || !has(self.clients.tls) || !self.clients.tls.verify'
            - message: 'the console needs port 8080: give the other listener another number, or set websocket.port'
              rule: '!has(self.console) || has(self.websocket) || !(8080 in [self.clients.port, self.routes.port, self.monitoring.port, has(self.gateway) ? self.gateway.port : 0, has(self.mqtt) ? self.mqtt.port : 0, has(self.leafnodes) && has(self.leafnodes.listener) ? self.leafnodes.listener.port : 0])'
            - message: 'externalAccess gives each server its own advertised address: remove clients.advertise'
              rule: '!has(self.externalAccess) || !has(self.clients.advertise)'
            - message: 'client passwords would leave the cluster in clear text: set clients.tls, or confirm with clients.noTls'
              rule: '!((has(self.externalAccess) || self.service.type != ''ClusterIP'') && !has(self.clients.tls) && !(has(self.clients.noTls) && self.clients.noTls)) || (has(oldSelf.externalAccess) || oldSelf.service.type != ''ClusterIP'') && !has(oldSelf.clients.tls) && !(has(oldSelf.clients.noTls) && oldSelf.clients.noTls)'
            - message: 'MQTT passwords would leave the cluster in clear text: set mqtt.tls, or confirm with mqtt.noTls'
              rule: '!((has(self.mqtt) && self.mqtt.service.type != ''ClusterIP'') && !has(self.mqtt.tls) && !(has(self.mqtt.noTls) && self.mqtt.noTls)) || (has(oldSelf.mqtt) && oldSelf.mqtt.service.type != ''ClusterIP'') && !has(oldSelf.mqtt.tls) && !(has(oldSelf.mqtt.noTls) && oldSelf.mqtt.noTls)'
            - message: 'clients.noAuthUser lets clients in without a password: set auth.allowAnonymous to true as well, or remove noAuthUser'
              rule: '!has(self.clients.noAuthUser) || self.auth.allowAnonymous'
            - message: 'storage cannot change between volume and ephemeral while JetStream is configured, because messages would be lost: remove jetstream first, or create a new NatsCluster'
              rule: '!has(oldSelf.jetstream) || !has(self.jetstream) || has(self.storage.ephemeral) == has(oldSelf.storage.ephemeral)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the cluster.
            nullable: true
            properties:
              accounts:
                additionalProperties:
                  type: string
                description: 'The NatsAccounts in the configuration: `<namespace>/<name>` by NATS account name.'
                type: object
              backup:
                description: The recoverable window of spec.backup.
                nullable: true
                properties:
                  clusterId:
                    description: This cluster's directory under backup.url. Another cluster restores from it with sourceClusterId.
                    nullable: true
                    type: string
                  formerClusterIds:
                    description: Up to 32 earlier values of clusterId, newest first. They identify lost volumes that return.
                    items:
                      type: string
                    type: array
                  previousClusterId:
                    description: The clusterId before all volumes were lost, unless a bootstrap has restored that backup.
                    nullable: true
                    type: string
                  recoverableFrom:
                    description: The earliest time that every stream can be restored to.
                    format: date-time
                    nullable: true
                    type: string
                  recoverableUntil:
                    description: Every change before this time is in the bucket.
                    format: date-time
                    nullable: true
                    type: string
                  streams:
                    default: 0
                    description: Number of streams that are backed up.
                    format: int64
                    type: integer
                  streamsBehind:
                    default: 0
                    description: How many of them have no restore point yet, or are more than two intervals and a minute behind.
                    format: int64
                    type: integer
                  updatedAt:
                    description: When these values were read. They are refreshed about every 30 seconds.
                    format: date-time
                    nullable: true
                    type: string
                  uploadedBytes:
                    default: 0
                    description: Bytes that the servers have uploaded since they started.
                    format: int64
                    type: integer
                  waitingSince:
                    description: Since when the operator has been waiting for an answer, or for a first upload to make progress.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              bootstrap:
                description: Progress of spec.bootstrap.restore.
                nullable: true
                properties:
                  current:
                    description: The stream in progress, as `account/name`.
                    type: string
                  currentPercent:
                    description: How much of that stream has been read, in percent.
                    format: int64
                    nullable: true
                    type: integer
                  dataTime:
                    description: The time of the newest restore point that is used, if the servers report it.
                    nullable: true
                    type: string
                  existing:
                    description: The first 100 streams that exist and have to be deleted before they can be restored.
                    items:
                      type: string
                    maxItems: 100
                    type: array
                  id:
                    description: The value of `_myelin.restore` in the metadata of the restored streams.
                    type: string
                  message:
                    description: The cause of a delay or failure.
                    type: string
                  newerBackup:
                    description: The backup of another cluster under backup.url that is newer than that of a bootstrap's source.
                    nullable: true
                    properties:
                      sourceClusterId:
                        description: The cluster that wrote it.
                        type: string
                      time:
                        description: The time of its newest restore point.
                        type: string
                    required:
                    - sourceClusterId
                    - time
                    type: object
                  omitted:
                    description: |-
                      Up to 100 streams that a bootstrap left out although they have restore points. A resource does not
                      create them empty.
                    items:
                      description: The last restore point of a stream that was not restored.
                      properties:
                        account:
                          description: The NATS account.
                          type: string
                        name:
                          description: The stream's name.
                          type: string
                        sourceClusterId:
                          description: The cluster whose backup has the point.
                          type: string
                        time:
                          description: The point's time.
                          type: string
                      required:
                      - account
                      - name
                      - sourceClusterId
                      - time
                      type: object
                    maxItems: 100
                    type: array
                  omittedMore:
                    description: Whether that list is incomplete.
                    type: boolean
                  phase:
                    default: Pending
                    description: Pending, Running, Waiting, Completed or Failed. A bootstrap is Skipped if the cluster is not new.
                    enum:
                    - Pending
                    - Running
                    - Waiting
                    - Completed
                    - Failed
                    - Skipped
                    type: string
                  skipped:
                    description: The first 100 streams that existed at the time but had no restore point yet. They are not restored.
                    items:
                      type: string
                    maxItems: 100
                    type: array
                  sourceClusterId:
                    description: The cluster whose backup is read.
                    type: string
                  streams:
                    default: 0
                    description: Number of streams to restore.
                    format: int64
                    type: integer
                  streamsDone:
                    default: 0
                    description: How many of them are restored.
                    format: int64
                    type: integer
                  time:
                    description: The time up to which restore points are used. For the latest state, it is the start of the restore.
                    nullable: true
                    type: string
                  updatedAt:
                    description: When this progress last changed.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              caRotation:
                description: 'The step of a running replacement of the built-in CA: Announcing or Switching.'
                nullable: true
                type: string
              certificates:
                description: Certificates in use.
                items:
                  description: A certificate in use.
                  properties:
                    listener:
                      description: 'Listener that uses the certificate: clients, routes, websocket, gateway, leafnodes or mqtt.'
                      type: string
                    notAfter:
                      description: Expiry time.
                      format: date-time
                      nullable: true
                      type: string
                    notBefore:
                      description: Start of the validity.
                      format: date-time
                      nullable: true
                      type: string
                    secret:
                      description: Secret that holds the certificate.
                      type: string
                  required:
                  - listener
                  - secret
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - listener
                x-kubernetes-list-type: map
              clusterName:
                description: NATS cluster name.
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
              config:
                description: State of the server configuration.
                nullable: true
                properties:
                  appliedHash:
                    description: Hash of the last configuration that every server confirmed.
                    nullable: true
                    type: string
                  encrypted:
                    description: Whether a configuration with jetstream.encryption has ever been written.
                    nullable: true
                    type: boolean
                  hash:
                    description: Hash of the configuration that servers should run.
                    type: string
                  lastReload:
                    description: When a server last reloaded its configuration.
                    format: date-time
                    nullable: true
                    type: string
                  lastReloadError:
                    description: Why a server refused a configuration.
                    nullable: true
                    type: string
                  pendingSince:
                    description: When the configuration became pending.
                    format: date-time
                    nullable: true
                    type: string
                  restartFields:
                    description: Changed options that require a restart.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                required:
                - hash
                type: object
              endpoints:
                description: Client and monitoring URLs.
                nullable: true
                properties:
                  client:
                    description: Client URL inside the Kubernetes cluster.
                    type: string
                  external:
                    description: Client URLs of the load balancer, and of each server with externalAccess.
                    items:
                      type: string
                    maxItems: 64
                    type: array
                  gateway:
                    description: Gateway URL inside the Kubernetes cluster.
                    nullable: true
                    type: string
                  leafnodes:
                    description: Leafnode URL inside the Kubernetes cluster.
                    nullable: true
                    type: string
                  monitoring:
                    description: Monitoring URL inside the Kubernetes cluster.
                    type: string
                  mqtt:
                    description: MQTT URL inside the Kubernetes cluster.
                    nullable: true
                    type: string
                  websocket:
                    description: WebSocket URL inside the Kubernetes cluster.
                    nullable: true
                    type: string
                required:
                - client
                - monitoring
                type: object
              image:
                default: {}
                description: Desired and running images.
                properties:
                  desired:
                    description: Image that every server should run.
                    type: string
                  running:
                    description: Images that servers run.
                    items:
                      type: string
                    maxItems: 35
                    type: array
                type: object
              jetstream:
                description: JetStream usage, summed over all servers. Sizes are rounded down to 1% of the limit.
                nullable: true
                properties:
                  consumers:
                    default: 0
                    description: Number of consumers.
                    format: int64
                    type: integer
                  memory:
                    default:
                      used: 0
                      limit: 0
                    description: Memory storage usage.
                    properties:
                      limit:
                        default: 0
                        description: Bytes that may be used.
                        format: int64
                        type: integer
                      used:
                        default: 0
                        description: Bytes that are used.
                        format: int64
                        type: integer
                    type: object
                  storage:
                    default:
                      used: 0
                      limit: 0
                    description: File storage usage.
                    properties:
                      limit:
                        default: 0
                        description: Bytes that may be used.
                        format: int64
                        type: integer
                      used:
                        default: 0
                        description: Bytes that are used.
                        format: int64
                        type: integer
                    type: object
                  streams:
                    default: 0
                    description: Number of streams.
                    format: int64
                    type: integer
                type: object
              lastHandledReconcileAt:
                description: The last value of the annotation `myelin.dev/reconcile-at` that was acted on.
                nullable: true
                type: string
              links:
                description: The gateways and leafnode remotes.
                items:
                  description: A gateway or a leafnode remote.
                  properties:
                    connectedServers:
                      description: Number of this cluster's servers that are connected to the remote.
                      format: int32
                      type: integer
                    message:
                      description: Details of the state.
                      type: string
                    name:
                      description: Name of the remote.
                      type: string
                    state:
                      description: Connected, PartiallyConnected, Disconnected, NoServers, or the reason why the remote cannot be used.
                      type: string
                    type:
                      description: Gateway or Leafnode.
                      enum:
                      - Gateway
                      - Leafnode
                      type: string
                  required:
                  - connectedServers
                  - message
                  - name
                  - state
                  - type
                  type: object
                maxItems: 64
                type: array
              message:
                description: The cause of a problem, for the MESSAGE column.
                type: string
              metaGroup:
                description: State of JetStream replication. Absent for a single server.
                nullable: true
                properties:
                  clusterId:
                    description: JetStream cluster id. It is pinned in the configuration, so empty servers cannot found another cluster.
                    nullable: true
                    type: string
                  groupsAtRisk:
                    description: Up to 20 degraded Raft groups, as account/stream, that one more failure would stop.
                    items:
                      type: string
                    type: array
                  leader:
                    description: Name of the meta leader.
                    nullable: true
                    type: string
                  leaderlessSince:
                    description: When the operator first found no meta leader. Absent while there is one.
                    format: date-time
                    nullable: true
                    type: string
                  leaderlessStreams:
                    description: Up to 20 streams, as account/stream, that have no leader and so refuse messages.
                    items:
                      type: string
                    type: array
                  linkedMembers:
                    description: The members that belong to other NATS clusters.
                    items:
                      type: string
                    type: array
                  members:
                    description: Names of the members, as last reported by a meta leader. Includes those of linked clusters.
                    items:
                      type: string
                    type: array
                  outdatedAnnotations:
                    description: Rescue and reset annotation values that are ignored, because they were already set while the cluster had a leader.
                    items:
                      type: string
                    maxItems: 2
                    type: array
                  size:
                    default: 0
                    description: Number of servers in the meta group.
                    format: int64
                    type: integer
                type: object
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
              phase:
                description: 'One-word summary: the most specific problem, otherwise the current activity.'
                type: string
              readyReplicas:
                default: 0
                description: Number of ready pods.
                format: int32
                type: integer
              rebalance:
                description: Progress of rebalancing.
                nullable: true
                properties:
                  message:
                    description: The move in progress, or why there is none.
                    type: string
                  pendingMoves:
                    description: Estimate of the replica moves and leader handovers that remain.
                    format: int64
                    nullable: true
                    type: integer
                  state:
                    default: ''
                    description: Balanced, Moving, Waiting, Paused or Disabled.
                    type: string
                type: object
              replicas:
                default: 0
                description: Number of pods.
                format: int32
                type: integer
              retained:
                description: Up to 100 streams and consumers whose resources were deleted.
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
              rollout:
                description: The rollout in progress.
                nullable: true
                properties:
                  current:
                    description: Pod that is being replaced.
                    nullable: true
                    type: string
                  lastError:
                    description: Why the rollout is stalled.
                    nullable: true
                    type: string
                  revision:
                    description: Target StatefulSet revision.
                    type: string
                  since:
                    description: When the rollout began.
                    format: date-time
                    nullable: true
                    type: string
                  updated:
                    description: Number of pods on that revision.
                    format: int32
                    type: integer
                  waitingFor:
                    description: What the next step waits for.
                    nullable: true
                    type: string
                required:
                - revision
                - updated
                type: object
              scaling:
                description: The scaling operation in progress.
                nullable: true
                properties:
                  from:
                    description: Number of servers at the start.
                    format: int32
                    type: integer
                  leaving:
                    description: Pod that is being removed.
                    nullable: true
                    type: string
                  remainingStreams:
                    description: Number of streams still to be moved off that pod.
                    format: int64
                    nullable: true
                    type: integer
                  to:
                    description: Target number of servers.
                    format: int32
                    type: integer
                required:
                - from
                - to
                type: object
              selector:
                description: Label selector of the pods, for the scale subresource.
                type: string
              servers:
                description: The servers, by ordinal.
                items:
                  description: One server.
                  properties:
                    configHash:
                      description: Hash of the configuration that the server is running.
                      nullable: true
                      type: string
                    connections:
                      description: Approximate number of client connections.
                      format: int64
                      nullable: true
                      type: integer
                    lameDuck:
                      default: false
                      description: Whether the pod is terminating.
                      type: boolean
                    lastOomKill:
                      description: When the container was last killed for exceeding its memory limit.
                      format: date-time
                      nullable: true
                      type: string
                    name:
                      description: Name of the server.
                      type: string
                    node:
                      description: Node of the pod.
                      nullable: true
                      type: string
                    ordinal:
                      description: StatefulSet ordinal.
                      format: int32
                      type: integer
                    pod:
                      description: Name of the pod.
                      type: string
                    ready:
                      default: false
                      description: Whether the pod is ready.
                      type: boolean
                    routes:
                      description: Number of route connections.
                      format: int64
                      nullable: true
                      type: integer
                    serverId:
                      description: Server id. Changes at every restart.
                      nullable: true
                      type: string
                    startTime:
                      description: When the pod started.
                      format: date-time
                      nullable: true
                      type: string
                    version:
                      description: The server's version of Myelin.
                      nullable: true
                      type: string
                    zone:
                      description: Zone of the node, with jetstream.zoneTag or more than two JetStream servers.
                      nullable: true
                      type: string
                  required:
                  - name
                  - ordinal
                  - pod
                  type: object
                maxItems: 70
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              unreplicatedStreams:
                description: In a cluster of several servers, up to 100 streams that have messages and only one copy, as `account/stream`.
                items:
                  type: string
                type: array
              upgrade:
                description: The cluster version, and whether the servers can return to the previous image. Absent while no server reports it.
                nullable: true
                properties:
                  clusterVersion:
                    default: 0
                    description: The active cluster version.
                    format: int32
                    type: integer
                  message:
                    description: Why the upgrade is not finalized.
                    type: string
                  state:
                    default: ''
                    description: Waiting for a server, Pending until finalizeAfter has passed, Held, or Finalized.
                    type: string
                  supportedVersion:
                    default: 0
                    description: The highest version that a running server supports.
                    format: int32
                    type: integer
                type: object
              version:
                default: {}
                description: Running versions of Myelin.
                properties:
                  current:
                    description: Comma-separated list of the running versions.
                    type: string
                  running:
                    additionalProperties:
                      format: int32
                      type: integer
                    description: Number of servers by version.
                    type: object
                type: object
              volumes:
                description: The servers' PVCs.
                items:
                  description: The PVC of a server.
                  properties:
                    capacity:
                      description: Actual size.
                      maxLength: 64
                      nullable: true
                      type: string
                    claim:
                      description: Name of the PVC.
                      type: string
                    hasSetAsideCopies:
                      description: Whether its server last reported copies that were set aside.
                      type: boolean
                    lost:
                      description: The streams whose messages were lost when the PVC was replaced. Absent once the loss is acknowledged.
                      nullable: true
                      properties:
                        count:
                          description: Number of these streams.
                          format: int64
                          type: integer
                        server:
                          description: Name of the server.
                          type: string
                        streams:
                          description: The first five, as account/stream.
                          items:
                            type: string
                          maxItems: 5
                          type: array
                        time:
                          description: When the new PVC was created.
                          format: date-time
                          type: string
                      required:
                      - count
                      - server
                      - streams
                      - time
                      type: object
                    nodeMissingSince:
                      description: When the operator found that the only node that can mount it has been deleted.
                      format: date-time
                      nullable: true
                      type: string
                    requested:
                      description: Requested size.
                      maxLength: 64
                      type: string
                    state:
                      description: '`Bound`, `Pending`, `Resizing`, `FileSystemPending` or `Lost`.'
                      type: string
                    unreplicated:
                      description: The streams whose messages are on this volume only. Absent if there are none.
                      nullable: true
                      properties:
                        claimCreated:
                          description: When the PVC that held them was created.
                          format: date-time
                          type: string
                        count:
                          description: Number of these streams.
                          format: int64
                          type: integer
                        streams:
                          description: The first five, as account/stream.
                          items:
                            type: string
                          maxItems: 5
                          type: array
                      required:
                      - claimCreated
                      - count
                      - streams
                      type: object
                  required:
                  - claim
                  type: object
                maxItems: 70
                type: array
                x-kubernetes-list-map-keys:
                - claim
                x-kubernetes-list-type: map
            type: object
        required:
        - spec
        title: NatsCluster
        type: object
        x-kubernetes-validations:
        - message: 'serverNamePrefix cannot change in a replicated JetStream cluster, because members are identified by name: restore the old value'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.metaGroup) || (has(self.spec.serverNamePrefix) ? self.spec.serverNamePrefix : '''') == (has(oldSelf.spec.serverNamePrefix) ? oldSelf.spec.serverNamePrefix : '''')'
        - message: 'jetstream.domain cannot change in a cluster with a gateway or a leafnode remote for the system account, because it would leave their meta group: restore the old value'
          rule: '!has(oldSelf.status) || !has(oldSelf.status.metaGroup) || !has(self.spec.jetstream) || !has(oldSelf.spec.jetstream) || (has(self.spec.jetstream.domain) ? self.spec.jetstream.domain : '''') == (has(oldSelf.spec.jetstream.domain) ? oldSelf.spec.jetstream.domain : '''') || !(has(oldSelf.spec.gateway) || has(oldSelf.spec.leafnodes) && has(oldSelf.spec.leafnodes.remotes) && oldSelf.spec.leafnodes.remotes.exists(r, has(r.account) && r.account == oldSelf.spec.auth.systemAccount))'
        - message: 'a volume cannot shrink: set storage.volume.size to the size of the PVCs or more (10Gi when it is unset)'
          rule: '!has(oldSelf.spec.jetstream) || !has(self.spec.jetstream) || has(self.spec.storage.ephemeral) || has(oldSelf.spec.storage.ephemeral) || !has(oldSelf.status) || !has(oldSelf.status.volumes) || (!has(self.spec.storage.volume) ? quantity(''10Gi'') : type(self.spec.storage.volume.size) == int ? quantity(''0'').add(int(self.spec.storage.volume.size)) : quantity(self.spec.storage.volume.size)).compareTo((!has(oldSelf.spec.storage.volume) ? quantity(''10Gi'') : type(oldSelf.spec.storage.volume.size) == int ? quantity(''0'').add(int(oldSelf.spec.storage.volume.size)) : quantity(oldSelf.spec.storage.volume.size))) >= 0 || !oldSelf.status.volumes.exists(v, has(v.requested) && has(v.capacity) && (!has(self.spec.storage.volume) ? quantity(''10Gi'') : type(self.spec.storage.volume.size) == int ? quantity(''0'').add(int(self.spec.storage.volume.size)) : quantity(self.spec.storage.volume.size)).isLessThan(quantity(v.requested)) && (!has(self.spec.storage.volume) ? quantity(''10Gi'') : type(self.spec.storage.volume.size) == int ? quantity(''0'').add(int(self.spec.storage.volume.size)) : quantity(self.spec.storage.volume.size)).isLessThan(quantity(v.capacity)))'
        - message: 'jetstream.encryption cannot be removed, because the stored data would become unreadable: restore it'
          rule: '!has(oldSelf.spec.jetstream) || !has(oldSelf.spec.jetstream.encryption) || !has(self.spec.jetstream) || has(self.spec.jetstream.encryption) || has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.type == ''Stalled'' && c.status == ''True'') && (!has(oldSelf.status.config) || has(oldSelf.status.config.encrypted) && !oldSelf.status.config.encrypted)'
        - message: 'choose a metadata.name of at most 40 lower-case letters, digits and dashes that starts with a letter: Services and pods are named after it'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && size(self.metadata.name) <= 40
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
