// Package programs locates the prebuilt programs that build.sh links next to the kubenode binary.
package programs

import (
	"os"
	"path/filepath"
)

// Path returns the path of a program, such as "etcd" or "kubelet".
func Path(name string) string {
	executable, err := os.Executable()
	if err != nil {
		executable = os.Args[0]
	}
	return filepath.Join(filepath.Dir(executable), name)
}
