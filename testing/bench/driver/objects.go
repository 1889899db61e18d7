// Putting and getting one large object.

package main

import (
	"fmt"
	"io"

	"github.com/nats-io/nats.go/jetstream"
)

const objectName = "object"

// endlessNoise repeats the noise.
type endlessNoise struct{ offset int }

func (e *endlessNoise) Read(buffer []byte) (int, error) {
	length := copy(buffer, noise()[e.offset:])
	e.offset = (e.offset + length) % len(noise())
	return length, nil
}

func createObjectStore(o options) error {
	js := o.connect(0)
	return measure(func() (result, error) {
		_, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: o.stream, Replicas: o.replicas})
		return result{Count: 1}, err
	})
}

func putObject(o options) error {
	store, err := o.connect(0).ObjectStore(ctx, o.stream)
	if err != nil {
		return err
	}
	noise()
	return measure(func() (result, error) {
		content := io.LimitReader(&endlessNoise{}, int64(o.size))
		_, err := store.Put(ctx, jetstream.ObjectMeta{Name: objectName}, content)
		return result{Count: 1, Bytes: o.size}, err
	})
}

// getObject relies on the client, which compares the content with the SHA-256 digest that it stored.
func getObject(o options) error {
	store, err := o.connect(0).ObjectStore(ctx, o.stream)
	if err != nil {
		return err
	}
	return measure(func() (result, error) {
		object, err := store.Get(ctx, objectName)
		if err != nil {
			return result{}, err
		}
		defer object.Close()
		size, err := io.Copy(io.Discard, object)
		if err == nil && size != int64(o.size) {
			err = fmt.Errorf("the object has %d bytes instead of %d", size, o.size)
		}
		return result{Count: 1, Bytes: o.size}, err
	})
}
