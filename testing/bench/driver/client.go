// Connections and the loops that the steps share.

package main

import (
	"context"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// patience bounds each wait for the server. A slow answer is a result, so the bound is generous.
const patience = 5 * time.Minute

var ctx = context.Background()

// connect opens a connection to the servers in turn. A lost connection ends the process, because a reconnect
// would distort the figures.
func (o options) connect(number int) jetstream.JetStream {
	address := o.servers[number%len(o.servers)]
	connection, err := nats.Connect(address, nats.Timeout(patience), nats.FlusherTimeout(patience), nats.NoReconnect(),
		nats.ClosedHandler(func(c *nats.Conn) { log.Fatalf("connection to %s closed: %v", address, c.LastError()) }))
	if err != nil {
		log.Fatalf("cannot connect to %s: %v", address, err)
	}
	js, err := jetstream.New(connection, jetstream.WithDefaultTimeout(patience),
		jetstream.WithPublishAsyncTimeout(patience), jetstream.WithPublishAsyncMaxPending(1<<20))
	if err != nil {
		log.Fatal(err)
	}
	return js
}

func (o options) connectAll() []jetstream.JetStream {
	clients := make([]jetstream.JetStream, o.clients)
	for number := range clients {
		clients[number] = o.connect(number)
	}
	return clients
}

// parallel runs work once per worker, concurrently, and returns the first error.
func parallel(workers int, work func(worker int) error) error {
	results := make(chan error, workers)
	for worker := range workers {
		go func() { results <- work(worker) }()
	}
	for range workers {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// repeat has each worker run the operation at least once, and until the duration is over. The operations are
// numbered from zero without gaps.
func repeat(workers int, duration time.Duration, operation func(worker, number int) error) (result, error) {
	var next atomic.Int64
	deadline := time.Now().Add(duration)
	err := parallel(workers, func(worker int) error {
		for {
			if err := operation(worker, int(next.Add(1)-1)); err != nil || time.Now().After(deadline) {
				return err
			}
		}
	})
	return result{Count: int(next.Load())}, err
}

func awaitAck(future jetstream.PubAckFuture) error {
	select {
	case <-future.Ok():
		return nil
	case err := <-future.Err():
		return fmt.Errorf("publish to %s: %w", future.Msg().Subject, err)
	}
}

func streamState(js jetstream.JetStream, name string) (jetstream.StreamState, error) {
	stream, err := js.Stream(ctx, name)
	if err != nil {
		return jetstream.StreamState{}, fmt.Errorf("stream %s: %w", name, err)
	}
	return stream.CachedInfo().State, nil
}

func expectMessages(js jetstream.JetStream, name string, count int) error {
	state, err := streamState(js, name)
	if err == nil && state.Msgs != uint64(count) {
		return fmt.Errorf("stream %s holds %d messages instead of %d", name, state.Msgs, count)
	}
	return err
}
