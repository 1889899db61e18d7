# The default class of volumes: a directory of the node for each claim, made when its first pod is placed.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: hostdir
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: kubenode/hostdir
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
# Like a cloud disk, such a volume follows its pod within a zone. Unlike one, two nodes can mount it at once.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: zonal
provisioner: kubenode/hostdir
parameters: {topologyKey: topology.kubernetes.io/zone}
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: Delete
allowVolumeExpansion: true
---
# The name server is a process of the node, so its service has no selector and the endpoint is written here.
apiVersion: v1
kind: Service
metadata:
  name: kube-dns
  namespace: kube-system
  labels: {k8s-app: kube-dns}
spec:
  clusterIP: 10.96.0.10
  ports:
  - {name: dns, port: 53, protocol: UDP}
  - {name: dns-tcp, port: 53, protocol: TCP}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: kube-dns
  namespace: kube-system
  labels: {kubernetes.io/service-name: kube-dns}
addressType: IPv4
endpoints:
- addresses: [172.30.0.1]
  conditions: {ready: true}
ports:
- {name: dns, port: 53, protocol: UDP}
- {name: dns-tcp, port: 53, protocol: TCP}
