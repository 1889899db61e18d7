# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
{{- if .Values.keep }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
  name: natsrestores.myelin.dev
  labels:
    app.kubernetes.io/part-of: myelin
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsRestore
    plural: natsrestores
    singular: natsrestore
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
    - jsonPath: .status.streamsDone
      name: Restored
      type: integer
    - jsonPath: .status.streams
      name: Streams
      type: integer
    - jsonPath: .status.time
      name: Time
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
        description: Restores streams from a NatsCluster's bucket, once. It never deletes or overwrites a stream.
        properties:
          spec:
            description: Restores streams from a NatsCluster's bucket, once. It never deletes or overwrites a stream.
            properties:
              backupName:
                description: Uses the backup that a NatsBackup of this name made, instead of a time. That resource need not exist any more.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[A-Za-z0-9._-]+$
                type: string
              clusterRef:
                description: The NatsCluster to restore into, which must have spec.backup.
                properties:
                  name:
                    description: Name of the NatsCluster, in this namespace.
                    maxLength: 40
                    minLength: 1
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                type: object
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
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: set only one of time and backupName
              rule: '!has(self.time) || !has(self.backupName)'
            - message: 'a NatsRestore cannot change: delete it and create another'
              rule: self == oldSelf
          status:
            default:
              observedGeneration: -1
            description: Observed state of the restore.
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
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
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
        required:
        - spec
        title: NatsRestore
        type: object
    served: true
    storage: true
    subresources:
      status: {}
