package node

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"
)

const (
	// provisionerName matches the StorageClass in manifests.yaml.
	provisionerName   = "kubenode/hostdir"
	provisionInterval = 500 * time.Millisecond

	wantedProvisioner = "volume.kubernetes.io/storage-provisioner"
	provisionedBy     = "pv.kubernetes.io/provisioned-by"
	selectedNode      = "volume.kubernetes.io/selected-node"
	volumesPath       = "/api/v1/persistentvolumes"
)

type metadata struct {
	Name, Namespace, UID string
	Annotations, Labels  map[string]string
}

type pvc struct {
	Metadata metadata
	Spec     struct {
		AccessModes                  []string
		StorageClassName, VolumeName string
		Resources                    struct{ Requests struct{ Storage string } }
	}
	Status struct {
		Phase    string
		Capacity struct{ Storage string }
	}
}

func (c pvc) volumeName() string { return "pvc-" + c.Metadata.UID }

type pv struct {
	Metadata metadata
	Spec     struct{ PersistentVolumeReclaimPolicy string }
	Status   struct{ Phase string }
}

// provisioner backs each PVC with a directory, which it binds to the node or the zone of the first pod.
type provisioner struct{ api apiClient }

func (p provisioner) run() {
	for range time.Tick(provisionInterval) {
		if err := p.reconcile(); err != nil {
			fmt.Println("volume provisioner:", err)
		}
	}
}

func (p provisioner) reconcile() error {
	var claims struct{ Items []pvc }
	var volumes struct{ Items []pv }
	err := errors.Join(
		p.api.call(http.MethodGet, "/api/v1/persistentvolumeclaims", nil, &claims),
		p.api.call(http.MethodGet, volumesPath, nil, &volumes),
	)
	if err != nil {
		return err
	}
	exists := map[string]bool{}
	for _, volume := range volumes.Items {
		exists[volume.Metadata.Name] = true
		if volume.Metadata.Annotations[provisionedBy] == provisionerName &&
			volume.Status.Phase == "Released" && volume.Spec.PersistentVolumeReclaimPolicy == "Delete" {
			err = errors.Join(err, p.remove(volume.Metadata.Name))
		}
	}
	for _, claim := range claims.Items {
		switch {
		case claim.Metadata.Annotations[wantedProvisioner] != provisionerName:
		case claim.Spec.VolumeName == "" && !exists[claim.volumeName()]:
			err = errors.Join(err, p.create(claim))
		case claim.Status.Phase == "Bound" && claim.Status.Capacity != claim.Spec.Resources.Requests:
			err = errors.Join(err, p.expand(claim))
		}
	}
	return err
}

func (p provisioner) create(claim pvc) error {
	var class struct {
		ReclaimPolicy string
		Parameters    struct{ TopologyKey string }
	}
	classPath := "/apis/storage.k8s.io/v1/storageclasses/" + claim.Spec.StorageClassName
	if err := p.api.call(http.MethodGet, classPath, nil, &class); err != nil {
		return err
	}
	var node struct{ Metadata metadata }
	nodePath := "/api/v1/nodes/" + cmp.Or(claim.Metadata.Annotations[selectedNode], hub.name())
	if err := p.api.call(http.MethodGet, nodePath, nil, &node); err != nil {
		return err
	}
	key := cmp.Or(class.Parameters.TopologyKey, "kubernetes.io/hostname")
	if node.Metadata.Labels[key] == "" {
		return fmt.Errorf("PVC %s needs the label %s on node %s", claim.Metadata.Name, key, node.Metadata.Name)
	}
	directory := in("volumes", claim.volumeName())
	// Chmod overrides the umask: a pod may run as any user.
	if err := errors.Join(os.MkdirAll(directory, 0o777), os.Chmod(directory, 0o777)); err != nil {
		return err
	}
	onNode := object{"key": key, "operator": "In", "values": []string{node.Metadata.Labels[key]}}
	return p.api.call(http.MethodPost, volumesPath, object{
		"metadata": object{"name": claim.volumeName(), "annotations": object{provisionedBy: provisionerName}},
		"spec": object{
			"persistentVolumeReclaimPolicy": class.ReclaimPolicy,

			"storageClassName": claim.Spec.StorageClassName,
			"accessModes":      claim.Spec.AccessModes,
			"capacity":         object{"storage": claim.Spec.Resources.Requests.Storage},
			"local":            object{"path": directory},
			"claimRef": object{
				"name": claim.Metadata.Name, "namespace": claim.Metadata.Namespace, "uid": claim.Metadata.UID,
			},
			"nodeAffinity": object{
				"required": object{"nodeSelectorTerms": []object{{"matchExpressions": []object{onNode}}}},
			},
		},
	}, nil)
}

// expand only records the new size, because a directory has none.
func (p provisioner) expand(claim pvc) error {
	capacity := object{"storage": claim.Spec.Resources.Requests.Storage}
	patch := object{"spec": object{"capacity": capacity}}
	if err := p.api.call(http.MethodPatch, volumesPath+"/"+claim.Spec.VolumeName, patch, nil); err != nil {
		return err
	}
	status := fmt.Sprintf("/api/v1/namespaces/%s/persistentvolumeclaims/%s/status",
		claim.Metadata.Namespace, claim.Metadata.Name)
	patch = object{"status": object{"capacity": capacity, "conditions": nil}}
	return p.api.call(http.MethodPatch, status, patch, nil)
}

func (p provisioner) remove(name string) error {
	if err := os.RemoveAll(in("volumes", name)); err != nil {
		return err
	}
	return p.api.call(http.MethodDelete, volumesPath+"/"+name, nil, nil)
}
