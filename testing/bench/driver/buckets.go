// Overwriting, updating and watching the keys of a bucket.

package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	// Each key is written once and overwritten this often.
	overwrites = 4
	// The keys that share their first token, and so one watch.
	groupKeys = 10
)

func key(number int) string {
	return fmt.Sprintf("%d.%d", number/groupKeys, number%groupKeys)
}

// createBucket creates a bucket with count keys.
func createBucket(o options) error {
	js := o.connect(0)
	return measure(func() (result, error) {
		bucket, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: o.stream, Replicas: o.replicas})
		for number := 0; number < o.count && err == nil; number++ {
			_, err = bucket.Put(ctx, key(number), o.payload(number))
		}
		return result{Count: 1}, err
	})
}

// overwriteKeys writes all keys in several passes, with a window of puts in flight.
func overwriteKeys(o options) error {
	js := o.connect(0)
	bucket, err := js.KeyValue(ctx, o.stream)
	if err != nil {
		return err
	}
	eachKey := func(visit func(number int) error) error {
		return parallel(o.window, func(worker int) (err error) {
			for number := worker; number < o.count && err == nil; number += o.window {
				err = visit(number)
			}
			return err
		})
	}
	noise()
	err = measure(func() (_ result, err error) {
		for pass := 0; pass <= overwrites && err == nil; pass++ {
			err = eachKey(func(number int) error {
				_, err := bucket.Put(ctx, key(number), o.payload(pass*o.count+number))
				return err
			})
		}
		puts := (1 + overwrites) * o.count
		return result{Count: puts, Bytes: puts * o.size}, err
	})
	if err != nil {
		return err
	}
	if err := expectMessages(js, "KV_"+o.stream, o.count); err != nil {
		return err
	}
	return eachKey(func(number int) error {
		entry, err := bucket.Get(ctx, key(number))
		if err == nil && !bytes.Equal(entry.Value(), o.payload(overwrites*o.count+number)) {
			return fmt.Errorf("key %s does not hold its last value", key(number))
		}
		return err
	})
}

// updateKeys has each client replace the value of its own key, on the condition that it is the one it wrote last.
func updateKeys(o options) error {
	buckets, err := o.openBuckets()
	if err != nil {
		return err
	}
	revisions := make([]uint64, o.clients)
	noise()
	return measure(func() (result, error) {
		return repeat(o.clients, o.duration, func(client, number int) (err error) {
			revisions[client], err = buckets[client].Update(ctx, key(client), o.payload(number), revisions[client])
			return err
		})
	})
}

// openBuckets opens the bucket on a connection for each client.
func (o options) openBuckets() ([]jetstream.KeyValue, error) {
	var buckets []jetstream.KeyValue
	for _, js := range o.connectAll() {
		bucket, err := js.KeyValue(ctx, o.stream)
		if err != nil {
			return nil, err
		}
		buckets = append(buckets, bucket)
	}
	return buckets, nil
}

// watchKeys has each client open a watch, read its initial values and close it, repeatedly.
func watchKeys(o options) error {
	buckets, err := o.openBuckets()
	if err != nil {
		return err
	}
	noise()
	return measure(func() (result, error) {
		return repeat(o.clients, o.duration, func(client, number int) error {
			return o.watchGroup(buckets[client], number%(o.count/groupKeys))
		})
	})
}

func (o options) watchGroup(bucket jetstream.KeyValue, group int) error {
	// The watch ends with its context.
	bounded, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	watcher, err := bucket.Watch(bounded, fmt.Sprintf("%d.*", group))
	if err != nil {
		return fmt.Errorf("watch of group %d: %w", group, err)
	}
	for number := group * groupKeys; number < (group+1)*groupKeys; number++ {
		entry := <-watcher.Updates()
		if entry == nil || entry.Key() != key(number) || !bytes.Equal(entry.Value(), o.payload(number)) {
			return fmt.Errorf("the watch did not deliver the value of key %s", key(number))
		}
	}
	if entry := <-watcher.Updates(); entry != nil {
		return fmt.Errorf("the watch of group %d also delivered key %s", group, entry.Key())
	}
	return watcher.Stop()
}
