# Written by `cargo run -p xtask -- codegen` from crates/crd. Change it there.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: natsbackups.myelin.dev
spec:
  group: myelin.dev
  names:
    categories:
    - nats
    kind: NatsBackup
    plural: natsbackups
    singular: natsbackup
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
    - jsonPath: .status.time
      name: Time
      type: string
    - jsonPath: .status.keptUntil
      name: Kept Until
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
        description: A named backup of all streams of a NatsCluster. It stays in the bucket if this resource is deleted.
        properties:
          spec:
            description: A named backup of all streams of a NatsCluster. It stays in the bucket if this resource is deleted.
            properties:
              clusterRef:
                description: The NatsCluster, which must have spec.backup.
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
              keepFor:
                description: How long the backup is kept. The cluster's backup.retention is the default and the minimum.
                maxLength: 32
                nullable: true
                pattern: ^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$
                type: string
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: 'a NatsBackup cannot change: create one with another name'
              rule: self == oldSelf
          status:
            default:
              observedGeneration: -1
            description: Observed state of the backup.
            nullable: true
            properties:
              clusterId:
                description: The cluster's directory under backup.url. Another cluster restores from it with sourceClusterId.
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
              keptUntil:
                description: When it expires.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: The generation that this status describes.
                format: int64
                nullable: true
                type: integer
              phase:
                default: Pending
                description: Pending, Running, Completed or Failed.
                enum:
                - Pending
                - Running
                - Waiting
                - Completed
                - Failed
                - Skipped
                type: string
              time:
                description: The time of the completed backup.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: NatsBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}
