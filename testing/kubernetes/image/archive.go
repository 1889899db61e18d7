// Package image writes container images as docker archives, from files alone: no container engine, no registry.
package image

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// Image is an image of one layer: a few files in an empty root directory.
type Image struct {
	Name       string   // with tag, such as myelin/broker:dev
	Entrypoint []string // what the container runs
	Cmd        []string // default arguments
	Env        []string // NAME=VALUE
	User       string   // numeric uid:gid; empty for root
	Files      []File
	Links      []File   // symbolic links at Path that point to Source
	Writable   []string // empty directories that every user may write to
}

// File is a regular file of the image, readable and executable by everyone.
type File struct {
	Source string // where it is now
	Path   string // where the image has it, absolute
}

// Command is `kubenode image`.
func Command(args []string) error {
	flags := flag.NewFlagSet("image", flag.ExitOnError)
	output := flags.String("output", "", "archive to write")
	name := flags.String("name", "", "name and tag of the image")
	user := flags.String("user", "65532:65532", "numeric user and group of its process")
	env := flags.String("env", "PATH=/", "environment, separated by commas")
	var image Image
	flags.Func("writable", "add a world-writable `/DIRECTORY` (repeatable)", func(path string) error {
		image.Writable = append(image.Writable, path)
		return nil
	})
	flags.Func("arg", "add a default `ARGUMENT` of the entry point (repeatable)", func(argument string) error {
		image.Cmd = append(image.Cmd, argument)
		return nil
	})
	flags.Func("link", "add a symbolic link, as `TARGET=/PATH` (repeatable)", func(argument string) error {
		link, err := parseFile(argument)
		image.Links = append(image.Links, link)
		return err
	})
	flags.Usage = func() {
		fmt.Fprintln(flags.Output(), "usage: kubenode image -output FILE -name NAME:TAG [FLAGS] BINARY=/PATH...; the first is the entry point")
		flags.PrintDefaults()
	}
	_ = flags.Parse(args) // ExitOnError: it does not return an error
	if *output == "" || *name == "" || flags.NArg() == 0 {
		flags.Usage()
		return errors.New("an image needs -output, -name and a binary")
	}
	image.Name, image.User, image.Env = *name, *user, strings.Split(*env, ",")
	for _, argument := range flags.Args() {
		file, err := parseFile(argument)
		if err != nil {
			return err
		}
		image.Files = append(image.Files, file)
	}
	image.Entrypoint = []string{image.Files[0].Path}
	return image.WriteFile(*output)
}

func parseFile(argument string) (File, error) {
	source, path, found := strings.Cut(argument, "=")
	if !found || !strings.HasPrefix(path, "/") {
		return File{}, fmt.Errorf("%q is not of the form SOURCE=/PATH", argument)
	}
	return File{Source: source, Path: path}, nil
}

// WriteFile writes the archive so that a reader never sees half of it.
func (i *Image) WriteFile(path string) error {
	partial := path + ".partial"
	file, err := os.Create(partial)
	if err != nil {
		return err
	}
	defer os.Remove(partial)
	if err := errors.Join(i.Write(file), file.Close()); err != nil {
		return err
	}
	return os.Rename(partial, path)
}

// Write writes the archive. The same content gives the same bytes, so an unchanged image keeps its identity.
func (i *Image) Write(w io.Writer) error {
	layer, err := i.layer()
	if err != nil {
		return err
	}
	layerSum := sum(layer)
	config, err := json.Marshal(map[string]any{
		"architecture": runtime.GOARCH,
		"os":           "linux",
		"config":       map[string]any{"Entrypoint": i.Entrypoint, "Cmd": i.Cmd, "Env": i.Env, "User": i.User},
		"rootfs":       map[string]any{"type": "layers", "diff_ids": []string{"sha256:" + layerSum}},
	})
	if err != nil {
		return err
	}
	layerName, configName := layerSum+".tar", sum(config)+".json"
	manifest, err := json.Marshal([]any{map[string]any{
		"Config": configName, "RepoTags": []string{i.Name}, "Layers": []string{layerName},
	}})
	if err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	for _, entry := range []struct {
		name    string
		content []byte
	}{{layerName, layer}, {configName, config}, {"manifest.json", manifest}} {
		if err := writeEntry(archive, entry.name, 0o644, entry.content); err != nil {
			return err
		}
	}
	return archive.Close()
}

func (i *Image) layer() ([]byte, error) {
	var buffer bytes.Buffer
	layer := tar.NewWriter(&buffer)
	for _, header := range i.directoriesAndLinks() {
		if err := layer.WriteHeader(&header); err != nil {
			return nil, err
		}
	}
	for _, file := range i.Files {
		content, err := os.ReadFile(file.Source)
		if err != nil {
			return nil, err
		}
		if err := writeEntry(layer, strings.TrimPrefix(file.Path, "/"), 0o755, content); err != nil {
			return nil, err
		}
	}
	err := layer.Close()
	return buffer.Bytes(), err
}

// directoriesAndLinks lists parent directories too: runtimes differ in the mode they give to implied ones.
func (i *Image) directoriesAndLinks() []tar.Header {
	modes := map[string]int64{}
	for _, file := range slices.Concat(i.Files, i.Links) {
		for parent := filepath.Dir(file.Path); len(parent) > 1; parent = filepath.Dir(parent) {
			modes[parent] = 0o755
		}
	}
	for _, path := range i.Writable {
		modes[path] = 0o1777
	}
	var headers []tar.Header
	for _, path := range slices.Sorted(maps.Keys(modes)) {
		name := strings.Trim(path, "/") + "/"
		headers = append(headers, tar.Header{Typeflag: tar.TypeDir, Name: name, Mode: modes[path]})
	}
	for _, link := range i.Links {
		headers = append(headers, tar.Header{
			Typeflag: tar.TypeSymlink, Name: strings.TrimPrefix(link.Path, "/"), Linkname: link.Source, Mode: 0o777,
		})
	}
	return headers
}

func writeEntry(w *tar.Writer, name string, mode int64, content []byte) error {
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}

func sum(content []byte) string {
	digest := sha256.Sum256(content)
	return hex.EncodeToString(digest[:])
}
