# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: natsusers.myelin.dev
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsUser
    plural: natsusers
    shortNames:
    - nuser
    singular: natsuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Status
      type: string
    - jsonPath: .spec.accountRef.name
      name: Account
      type: string
    - jsonPath: .spec.auth
      name: Auth
      type: string
    - jsonPath: .status.secretName
      name: Secret
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A user of a NatsAccount.
        properties:
          spec:
            description: A user of a NatsAccount.
            properties:
              accountRef:
                description: |-
                  The NatsAccount. In another namespace, it and its cluster must list this namespace in allowedNamespaces.
                  Immutable once the user is configured.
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
              auth:
                default: Password
                description: |-
                  How the user logs in: with a generated Password, a generated NKey, or the token of a ServiceAccount.
                  Immutable once the user is configured.
                enum:
                - Password
                - NKey
                - ServiceAccount
                type: string
              connectionTypes:
                description: Listeners that the user may connect to. If omitted, all except Leafnode and LeafnodeWebSocket.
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
              permissions:
                description: |-
                  Permissions of the user. Defaults to the account's defaultPermissions, or else unrestricted within the
                  account.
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
                description: 'With auth NKey: an existing public NKey to admit instead of a generated one. Immutable once the user is configured.'
                maxLength: 56
                nullable: true
                pattern: ^U[A-Z2-7]{55}$
                type: string
              rateLimit:
                description: Publish rate of the user, on each server.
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
              rotation:
                description: Credential rotation. A new value of the annotation `myelin.dev/rotate-at` also starts one.
                nullable: true
                properties:
                  every:
                    description: Interval between rotations, at least 1m. No scheduled rotation if omitted.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                  overlap:
                    description: |-
                      How long the old credentials stay valid after the Secret has changed. Defaults to 24h. The next rotation
                      ends it early.
                    maxLength: 32
                    nullable: true
                    pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                    type: string
                type: object
              secretName:
                description: |-
                  Name of the generated Secret. Defaults to `<name>-nats`. A user with a ServiceAccount or a publicKey
                  gets one, with only the URL and the CA, if this is set. Immutable once the user is configured.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              serviceAccountName:
                description: The ServiceAccount in this namespace whose tokens log in as this user.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
            required:
            - accountRef
            type: object
            x-kubernetes-validations:
            - message: 'auth: ServiceAccount and serviceAccountName go together: set both or neither'
              rule: (self.auth == 'ServiceAccount') == has(self.serviceAccountName)
            - message: 'publicKey needs auth: NKey, and cannot be rotated by the operator: set auth, and remove rotation'
              rule: '!has(self.publicKey) || (self.auth == ''NKey'' && !has(self.rotation))'
            - message: 'Kubernetes rotates ServiceAccount tokens itself: remove rotation'
              rule: self.auth != 'ServiceAccount' || !has(self.rotation)
          status:
            default:
              observedGeneration: -1
            description: Observed state of the user.
            nullable: true
            properties:
              acceptedSpec:
                description: The last valid spec, as JSON. It stays in effect while the spec is invalid.
                nullable: true
                type: string
              appliedHash:
                description: Hash of the user's configuration when the servers last confirmed it.
                nullable: true
                type: string
              audience:
                description: The audience that a ServiceAccount token must have.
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
              credentials:
                default: {}
                description: The generated credentials that the servers accept.
                properties:
                  current:
                    description: The credentials in the Secret.
                    nullable: true
                    type: string
                  issuedAt:
                    description: When they were written to the Secret.
                    format: date-time
                    nullable: true
                    type: string
                  lastHandledRotateAt:
                    description: The last value of the annotation `myelin.dev/rotate-at` that was acted on.
                    nullable: true
                    type: string
                  origin:
                    description: The uid that the credentials were first issued to, signed by the operator. It keeps them valid after a restore.
                    nullable: true
                    type: string
                  pending:
                    description: New credentials, which go into the Secret once the servers accept them.
                    nullable: true
                    type: string
                  previous:
                    description: The replaced credentials, valid until the overlap ends.
                    nullable: true
                    type: string
                type: object
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
              secretName:
                description: Name of the generated Secret.
                nullable: true
                type: string
              url:
                description: Client URL inside the Kubernetes cluster.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: NatsUser
        type: object
        x-kubernetes-validations:
        - message: 'choose a metadata.name of at most 63 lower-case letters, digits and dashes: the NATS user is named after it'
          rule: self.metadata.name.matches('^[a-z0-9-]{1,63}$')
        - message: 'accountRef and auth cannot change: create another NatsUser'
          rule: (has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) && !(has(oldSelf.status.credentials) && has(oldSelf.status.credentials.current))) || self.spec.accountRef == oldSelf.spec.accountRef && self.spec.auth == oldSelf.spec.auth
        - message: 'secretName cannot change: create another NatsUser'
          rule: (has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) && !(has(oldSelf.status.credentials) && has(oldSelf.status.credentials.current))) || has(self.spec.secretName) == has(oldSelf.spec.secretName) && (!has(self.spec.secretName) || self.spec.secretName == oldSelf.spec.secretName)
        - message: 'publicKey cannot change: create another NatsUser'
          rule: (has(oldSelf.status) && has(oldSelf.status.conditions) && !has(oldSelf.status.acceptedSpec) && !(has(oldSelf.status.credentials) && has(oldSelf.status.credentials.current))) || has(self.spec.publicKey) == has(oldSelf.spec.publicKey) && (!has(self.spec.publicKey) || self.spec.publicKey == oldSelf.spec.publicKey)
    served: true
    storage: true
    subresources:
      status: {}
