// Filling and reading streams as fast as the server allows.

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"
)

// readAheadBytes bounds the messages that a reader has requested and not yet processed.
const readAheadBytes = 8 << 20

// publish stores count messages, with a window of them in flight.
func publish(o options) error {
	js := o.connect(0)
	noise()
	err := measure(func() (result, error) {
		outcome := result{Count: o.count}
		inFlight := make([]jetstream.PubAckFuture, o.window)
		for number := range o.count + o.window {
			slot := &inFlight[number%o.window]
			if number >= o.window {
				if err := awaitAck(*slot); err != nil {
					return outcome, err
				}
			}
			if number < o.count {
				payload := o.payload(number)
				future, err := js.PublishAsync(o.subject(number), payload)
				if err != nil {
					return outcome, err
				}
				*slot = future
				outcome.Bytes += len(payload)
			}
		}
		return outcome, nil
	})
	if err != nil {
		return err
	}
	if o.shape == "event" {
		return o.expectEvents(js)
	}
	if o.streams == 1 {
		return expectMessages(js, o.stream, o.count)
	}
	for number := range o.streams {
		share := (o.count + o.streams - 1 - number) / o.streams
		if err := expectMessages(js, fmt.Sprint(o.stream, number), share); err != nil {
			return err
		}
	}
	return nil
}

// read replays and checks the messages that publish stored.
func read(o options) error {
	js := o.connect(0)
	noise()
	return measure(func() (result, error) {
		outcome := result{Count: o.count}
		consumer, err := js.OrderedConsumer(ctx, o.stream, jetstream.OrderedConsumerConfig{})
		if err != nil {
			return outcome, err
		}
		messages, err := consumer.Messages(jetstream.PullMaxMessages(min(4096, readAheadBytes/o.size)))
		if err != nil {
			return outcome, err
		}
		defer messages.Stop()
		for number := range o.count {
			message, err := messages.Next(jetstream.NextMaxWait(patience))
			if err != nil {
				return outcome, fmt.Errorf("message %d: %w", number, err)
			}
			if err := o.check(message, number); err != nil {
				return outcome, err
			}
			outcome.Bytes += len(message.Data())
		}
		return outcome, nil
	})
}

// getRandom has each client get and check one random message after another.
func getRandom(o options) error {
	var streams []jetstream.Stream
	for _, js := range o.connectAll() {
		stream, err := js.Stream(ctx, o.stream)
		if err != nil {
			return err
		}
		streams = append(streams, stream)
	}
	noise()
	order := rand.New(rand.NewPCG(0, 0)).Perm(o.count)
	return measure(func() (result, error) {
		return repeat(o.clients, o.duration, func(client, turn int) error {
			number := order[turn%o.count]
			message, err := streams[client].GetMsg(ctx, uint64(number+1))
			if err == nil && !bytes.Equal(message.Data, o.payload(number)) {
				return fmt.Errorf("message %d has another payload", number)
			}
			return err
		})
	})
}

// publishAcked has each client wait for the ack of one message, which has an id, before it sends the next.
func publishAcked(o options) error {
	clients := o.connectAll()
	name := func(number int) string { return o.stream + strconv.Itoa(number%o.streams) }
	noise()
	var outcome result
	err := measure(func() (_ result, err error) {
		outcome, err = repeat(o.clients, o.duration, func(client, number int) error {
			id := jetstream.WithMsgID("message-" + strconv.Itoa(number))
			_, err := clients[client].Publish(ctx, name(number)+".data", o.payload(number), id)
			return err
		})
		return outcome, err
	})
	for stream := 0; stream < o.streams && err == nil; stream++ {
		err = expectMessages(clients[0], name(stream), (outcome.Count+o.streams-1-stream)/o.streams)
	}
	return err
}
