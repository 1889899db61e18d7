image:
  # Operator image.
  repository: myelin/operator
  # Image tag. Defaults to the chart's appVersion.
  tag: ""
  # Image digest. Overrides the tag.
  digest: ""
  # Image pull policy.
  pullPolicy: IfNotPresent

# Secrets for pulling the operator image.
imagePullSecrets: []

# Number of operator pods. NATS servers keep running while the operator is down; a second pod speeds up
# failover.
replicaCount: 1

leaderElection:
  # Use a Lease so that only one operator pod is active.
  enabled: true

watch:
  # Namespaces to watch. All namespaces if empty. Required when rbac.scope is namespaced.
  namespaces: []
  # Reconcile only resources whose myelin.dev/controller-class annotation has this value.
  controllerClass: ""

rbac:
  # Create the operator's roles and bindings.
  create: true
  # `cluster` creates a ClusterRole. `namespaced` creates a Role in each of watch.namespaces, which rules out
  # zone tags and external metrics.
  scope: cluster
  # Add Myelin's resources to the built-in view, edit and admin roles.
  aggregate: true

serviceAccount:
  # Create a ServiceAccount for the operator.
  create: true
  # Name of the ServiceAccount. Derived from the release name if empty.
  name: ""
  # Annotations for the ServiceAccount.
  annotations: {}

crds:
  # Install the CRDs. Set to false if you applied them with kubectl or another release owns them.
  install: true

compat:
  jetstreamGroup:
    # Reconcile the jetstream.nats.io resources. To run beside NACK, set this and operator-crds.jetstreamGroup
    # to false.
    enabled: true
  # Record the owning resource in the metadata of each stream and consumer. Without it, two resources can
  # overwrite each other's changes to one stream.
  ownerMark: true

admission:
  # Reject invalid streams, consumers and buckets at apply time instead of reporting them in their status.
  # Requires Kubernetes 1.30 and permission to create a ValidatingAdmissionPolicy.
  enabled: false

defaults:
  # Server image for NatsClusters that do not set one.
  natsImage: myelin/broker:0.3.0
  # Account, as namespace/name, for resources without connection settings. It must allow their namespace.
  account: ""
  # Deletion policy for streams, consumers and buckets that do not set one: Retain keeps the data of a
  # deleted resource. Delete deletes it at once, as NACK does.
  deletionPolicy: Retain
  # How often streams and consumers are checked for drift.
  syncInterval: 60s

# Directories in the operator pod, mounted with extraVolumes. A resource may name credential files in the
# subdirectory named after its namespace.
credentialRoots: []

# Id of this Kubernetes cluster in owner metadata. Defaults to the UID of the kube-system namespace. After
# moving to a new Kubernetes cluster, set the old id to take over the existing streams.
clusterId: ""

# How long deleting a resource waits for unreachable servers before leaving the stream behind. 0s waits
# forever.
finalizerTimeout: 0s

# DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# Let OpenShift assign the user and group ids of operator and server pods: auto, true or false. `helm
# template` detects OpenShift only with `--api-versions security.openshift.io/v1`, which affects the chart's own
# pods. With auto, the operator decides for the servers by itself.
openshift: auto

metrics:
  # Port for the operator's /metrics, /healthz and /readyz.
  port: 9090
  service:
    # Create a Service for the metrics port.
    enabled: true
    # Annotations for the metrics Service.
    annotations: {}

externalMetrics:
  # Serve the external metrics API for HorizontalPodAutoscalers. Requires rbac.scope cluster. A cluster can
  # have only one provider, and KEDA is one. `helm install` refuses to replace another provider. Under Argo CD,
  # the chart detects KEDA, and other providers only before Myelin's CRDs exist. Otherwise, and with
  # `helm template`, first run `kubectl get apiservice v1beta1.external.metrics.k8s.io`.
  enabled: false
  # Under Argo CD, render the APIService even if the cluster seems to have another provider.
  replaceProvider: false
  # Container port of the external metrics API.
  port: 6443

monitoring:
  # Extra labels on the monitoring objects, to match the selectors of your Prometheus and Grafana.
  labels: {}
  podMonitor:
    # Create PodMonitors for the servers and the operator. Requires the Prometheus Operator, and
    # networkPolicy.monitoringFrom on each NatsCluster.
    enabled: false
    # Scrape interval.
    interval: 30s
  alerts:
    # Create a PrometheusRule with Myelin's alerts. Requires the Prometheus Operator.
    enabled: false
  dashboard:
    # Create a ConfigMap for Grafana's dashboard sidecar.
    enabled: false

autoscaler:
  # Kinds that a NatsAutoscaler may scale besides Deployments, ReplicaSets and StatefulSets, for example
  # `[{group: argoproj.io, resource: rollouts}]`.
  targets: []

log:
  # Log level: error, warn, info, debug or trace.
  level: info

# Resource requests and limits of the operator and its uninstall hook.
resources:
  requests:
    cpu: 50m
    memory: 64Mi
  limits:
    memory: 256Mi

# Pod security context of the operator.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

# Container security context of the operator.
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

pdb:
  # Create a PodDisruptionBudget for the operator.
  enabled: false
  # Number of operator pods that may be evicted at once.
  maxUnavailable: 1

# Priority class of the operator pods.
priorityClassName: ""
# Node selector of the operator pods.
nodeSelector: {}
# Affinity of the operator pods.
affinity: {}
# Tolerations of the operator pods. If empty, a pod leaves a failed node after 30 seconds.
tolerations: []
# Topology spread constraints of the operator pods.
topologySpreadConstraints: []
# Extra annotations for the operator pods.
podAnnotations: {}
# Extra labels for the operator pods.
podLabels: {}
# Extra labels for the chart's objects.
commonLabels: {}
# Extra command-line arguments for the operator.
extraArgs: []
# Extra environment variables for the operator.
extraEnv: []
# Extra volumes for the operator pod, such as credential files or CA bundles.
extraVolumes: []
# Mounts for extraVolumes.
extraVolumeMounts: []

uninstall:
  # Render the pre-delete Job. Set to false if you apply the output of `helm template`, which would run it at once.
  hook: true
  # `helm uninstall` fails while resources have the operator's finalizers. If true, it removes the finalizers
  # and leaves servers and streams running. Set it with `helm upgrade` before uninstalling.
  releaseFinalizers: false
