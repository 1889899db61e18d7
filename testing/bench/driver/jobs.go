// Workers that fetch one job at a time, and services that declare their stream and consumer.

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// workers are the clients of the consumer that has the stream's name.
type workers struct {
	options
	consumers []jetstream.Consumer
	claimed   atomic.Int64
	seen      []atomic.Bool
}

func (o options) connectWorkers() (*workers, error) {
	w := &workers{options: o, seen: make([]atomic.Bool, o.count)}
	for _, js := range o.connectAll() {
		consumer, err := js.Consumer(ctx, o.stream, o.stream)
		if err != nil {
			return nil, err
		}
		w.consumers = append(w.consumers, consumer)
	}
	noise()
	return w, nil
}

// run ends when each of the count jobs has been done once.
func (w *workers) run() error {
	return parallel(w.clients, func(worker int) error {
		for w.claimed.Add(1) <= int64(w.count) {
			if err := w.doJob(w.consumers[worker]); err != nil {
				return err
			}
		}
		return nil
	})
}

func (w *workers) doJob(consumer jetstream.Consumer) error {
	job, err := consumer.Next(jetstream.FetchMaxWait(patience))
	if err != nil {
		return err
	}
	number := int(binary.BigEndian.Uint64(job.Data()))
	if number >= w.count || !bytes.Equal(job.Data(), w.payload(number)) || w.seen[number].Swap(true) {
		return fmt.Errorf("job %d is damaged, or was delivered twice", number)
	}
	if w.confirm {
		return job.DoubleAck(ctx)
	}
	return job.Ack()
}

// awaitLeft waits for the server to handle the last acks.
func (w *workers) awaitLeft(js jetstream.JetStream, jobs int) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		if err := expectMessages(js, w.stream, jobs); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// drain works off the jobs that publish stored.
func drain(o options) error {
	return o.work(func(jetstream.JetStream) error { return nil })
}

// drainFor does the same for the duration. The jobs must not run out before it is over.
func drainFor(o options) error {
	js := o.connect(0)
	w, err := o.connectWorkers()
	if err != nil {
		return err
	}
	return measure(func() (result, error) {
		outcome, err := repeat(o.clients, o.duration, func(worker, number int) error {
			if number >= o.count {
				return fmt.Errorf("all %d jobs were done within %v; raise --limit-mib", o.count, o.duration)
			}
			return w.doJob(w.consumers[worker])
		})
		if err != nil {
			return outcome, err
		}
		return outcome, w.awaitLeft(js, o.count-outcome.Count)
	})
}

// steadyJobs works off the jobs as they are published on schedule.
func steadyJobs(o options) error {
	return o.work(func(js jetstream.JetStream) error {
		_, err := o.publishPaced(js, schedule{time.Now(), o.rate}, func(number int) bool { return number < o.count })
		return err
	})
}

// work runs the workers beside a publisher, until the work queue is empty.
func (o options) work(publisher func(jetstream.JetStream) error) error {
	js := o.connect(0)
	w, err := o.connectWorkers()
	if err != nil {
		return err
	}
	return measure(func() (result, error) {
		roles := []func() error{w.run, func() error { return publisher(js) }}
		if err := parallel(len(roles), func(role int) error { return roles[role]() }); err != nil {
			return result{}, err
		}
		return result{Count: o.count}, w.awaitLeft(js, 0)
	})
}

// declare has each client create or update the same stream and consumer, as a service does when it starts.
func declare(o options) error {
	clients := o.connectAll()
	start := func(client, _ int) error {
		config := jetstream.StreamConfig{Name: o.stream, Subjects: []string{o.stream + ".>"}, Replicas: o.replicas}
		stream, err := clients[client].CreateOrUpdateStream(ctx, config)
		if err == nil {
			_, err = stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: o.stream})
		}
		return err
	}
	if err := start(0, 0); err != nil {
		return err
	}
	return measure(func() (result, error) { return repeat(o.clients, o.duration, start) })
}
