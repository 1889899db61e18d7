// A worker that keeps consuming while servers fail.

package main

import (
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// runWorker consumes new messages with the client's defaults, from before it is ready. The measured part waits for the
// stream's last message, and reports the times between deliveries of new messages as latencies.
func runWorker(o options) error {
	js := o.connect(0)
	consumer, err := js.CreateConsumer(ctx, o.stream, jetstream.ConsumerConfig{Durable: "worker", DeliverPolicy: jetstream.DeliverNewPolicy})
	if err != nil {
		return err
	}
	var (
		lock     sync.Mutex
		gaps     []time.Duration
		last     time.Time
		sequence uint64
	)
	_, err = consumer.Consume(func(message jetstream.Msg) {
		metadata, err := message.Metadata()
		if err == nil {
			err = message.Ack()
		}
		if err != nil {
			log.Fatal(err)
		}
		lock.Lock()
		defer lock.Unlock()
		if metadata.Sequence.Stream > sequence {
			if sequence > 0 {
				gaps = append(gaps, time.Since(last))
			}
			last, sequence = time.Now(), metadata.Sequence.Stream
		}
	})
	if err != nil {
		return err
	}
	return measure(func() (result, error) {
		state, err := streamState(js, o.stream)
		if err != nil {
			return result{}, err
		}
		for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
			lock.Lock()
			outcome, done := result{Count: len(gaps), Latencies: gaps}, sequence >= state.LastSeq
			lock.Unlock()
			if done {
				return outcome, nil
			}
		}
		return result{}, fmt.Errorf("message %d was not delivered within %v", state.LastSeq, patience)
	})
}
