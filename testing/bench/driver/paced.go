// Open-loop load. Messages are due at fixed times, and latency counts from then, so a stalled server is charged
// for every message that it delays.

package main

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// inFlightMax bounds the memory of a publisher whose server has stalled.
const inFlightMax = 2048

// schedule gives each message its send time.
type schedule struct {
	start time.Time
	rate  float64
}

func (s schedule) due(number int) time.Time {
	return s.start.Add(time.Duration(float64(number) / s.rate * float64(time.Second)))
}

// await sleeps in the kernel, because Go's timers wake an idle process up to a millisecond late.
func (s schedule) await(number int) {
	for left := time.Until(s.due(number)); left > 0; left = time.Until(s.due(number)) {
		interval := syscall.NsecToTimespec(int64(left))
		// The loop resumes an interrupted sleep.
		_ = syscall.Nanosleep(&interval, nil)
	}
}

// publishPaced publishes on schedule while more returns true, and returns the latency of each ack.
func (o options) publishPaced(js jetstream.JetStream, s schedule, more func(number int) bool) ([]time.Duration, error) {
	var latencies []time.Duration
	inFlight := make(chan jetstream.PubAckFuture, inFlightMax)
	var sendError error
	go func() {
		defer close(inFlight)
		for number := 0; more(number); number++ {
			payload := o.payload(number)
			s.await(number)
			future, err := js.PublishAsync(o.subject(number), payload)
			if err != nil {
				sendError = err
				return
			}
			inFlight <- future
		}
	}()
	for future := range inFlight {
		if err := awaitAck(future); err != nil {
			return nil, err
		}
		latencies = append(latencies, time.Since(s.due(len(latencies))))
	}
	return latencies, sendError
}

// publishSteadily measures the time from publish to ack.
func publishSteadily(o options) error {
	js := o.connect(0)
	noise()
	return measure(func() (result, error) {
		latencies, err := o.publishPaced(js, schedule{time.Now(), o.rate}, func(number int) bool { return number < o.count })
		return result{Count: o.count, Latencies: latencies}, err
	})
}

// latency measures the time from publish to delivery. The consumer has the stream's name, and its client uses
// the second server.
func latency(o options) error {
	publisher := o.connect(0)
	consumer, err := o.connect(1).Consumer(ctx, o.stream, o.stream)
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.WithMessagesErrOnMissingHeartbeat(false))
	if err != nil {
		return err
	}
	noise()
	return measure(func() (result, error) {
		s := schedule{time.Now(), o.rate}
		latencies := make([]time.Duration, o.count)
		err := parallel(2, func(role int) error {
			if role == 0 {
				_, err := o.publishPaced(publisher, s, func(number int) bool { return number < o.count })
				return err
			}
			for number := range o.count {
				message, err := messages.Next(jetstream.NextMaxWait(patience))
				if err != nil {
					return fmt.Errorf("message %d: %w", number, err)
				}
				latencies[number] = time.Since(s.due(number))
				if err := o.check(message, number); err != nil {
					return err
				}
				if err := message.Ack(); err != nil {
					return err
				}
			}
			return nil
		})
		return result{Count: o.count, Latencies: latencies}, err
	})
}

// background publishes until bench sends an extra line, and measures the time from publish to ack.
func background(o options) error {
	js := o.connect(0)
	noise()
	var count int
	err := measure(func() (result, error) {
		var stopped atomic.Bool
		go func() {
			// If bench has exited, the next exchange reports it.
			_ = awaitCommand()
			stopped.Store(true)
		}()
		more := func(number int) bool { return number == 0 || !stopped.Load() }
		latencies, err := o.publishPaced(js, schedule{time.Now(), o.rate}, more)
		count = len(latencies)
		return result{Count: count, Bytes: count * o.size, Latencies: latencies}, err
	})
	if err != nil {
		return err
	}
	return expectMessages(js, o.stream, count)
}
