// A worker of an ordered consumer, on the official Go client. Usage: worker URL ORDERING_KEY
//
// It passes each message to the test on the subject "handle". The answer is ack, nak, leave (a NAK, then exit) or crash.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func main() {
	if err := work(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func work(url, key string) error {
	connection, err := nats.Connect(url, nats.Timeout(time.Minute))
	if err != nil {
		return err
	}
	defer connection.Close()
	js, err := jetstream.New(connection, jetstream.WithDefaultTimeout(time.Minute))
	if err != nil {
		return err
	}
	consumer, err := js.CreateOrUpdateConsumer(context.Background(), "ORDERS", jetstream.ConsumerConfig{
		Durable:  "workers",
		AckWait:  10 * time.Second,
		Metadata: map[string]string{"myelin.dev/ordering-key": key},
	})
	if err != nil {
		return err
	}
	if active := consumer.CachedInfo().Config.Metadata["_myelin.ordering_key"]; active != key {
		return fmt.Errorf("the ordering key is %q, not %q", active, key)
	}
	for {
		message, err := consumer.Next(jetstream.FetchMaxWait(5 * time.Second))
		if errors.Is(err, nats.ErrTimeout) || errors.Is(err, nats.ErrNoResponders) {
			continue
		} else if err != nil {
			return err
		}
		answer, err := connection.Request("handle", message.Data(), time.Minute)
		if err != nil {
			return err
		}
		switch string(answer.Data) {
		case "ack":
			err = message.Ack()
		case "nak":
			err = message.Nak()
		case "leave":
			return errors.Join(message.Nak(), connection.Flush())
		default:
			return nil
		}
		if err != nil {
			return err
		}
	}
}
