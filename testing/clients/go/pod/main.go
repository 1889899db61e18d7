// The worker that the end-to-end tests run in pods. Usage: pod MODE ADDRESS USER PASSWORD
//
// A worker that pulls from the consumer "work" stores a result in the stream "done" before it acknowledges a job.
//
//	abrupt    Pulls jobs of 200 ms, whose result is their payload. SIGTERM ends it in the middle of a job.
//	draining  Pulls jobs whose payload is their duration, and retries any other. The result has the attempt and
//	          the seconds that the job has waited. It finishes its job on SIGTERM.
//	group     Takes jobs of 200 ms in the core NATS queue group "workers" on "core", and drains on SIGTERM.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const shortJob = 200 * time.Millisecond

type worker struct{ js jetstream.JetStream }

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

func run(mode, address, user, password string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	closed := make(chan struct{})
	connection, err := nats.Connect(address, nats.UserInfo(user, password),
		nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort(),
		nats.PingInterval(5*time.Second), nats.ClosedHandler(func(*nats.Conn) { close(closed) }))
	if err != nil {
		return err
	}
	js, err := jetstream.New(connection)
	if err != nil {
		return err
	}
	w := worker{js}
	switch mode {
	case "abrupt":
		go w.pull(context.Background(), w.runShortJob)
		<-ctx.Done()
		return nil
	case "draining":
		w.pull(ctx, w.runTimedJob)
	case "group":
		if _, err := connection.QueueSubscribe("core", "workers", func(*nats.Msg) { time.Sleep(shortJob) }); err != nil {
			return err
		}
		<-ctx.Done()
	default:
		return fmt.Errorf("unknown mode %q", mode)
	}
	if err := connection.Drain(); err != nil {
		return err
	}
	<-closed
	return nil
}

// pull handles one job at a time until the context ends.
func (w worker) pull(ctx context.Context, handle func(jetstream.Msg) error) {
	for ctx.Err() == nil {
		consumer, err := w.js.Consumer(ctx, "work", "work")
		for err == nil && ctx.Err() == nil {
			var job jetstream.Msg
			if job, err = consumer.Next(jetstream.FetchMaxWait(2 * time.Second)); err == nil {
				err = handle(job)
			} else if errors.Is(err, nats.ErrTimeout) {
				err = nil
			}
		}
		if err != nil {
			log.Print(err)
			time.Sleep(shortJob)
		}
	}
}

func (w worker) runShortJob(job jetstream.Msg) error {
	time.Sleep(shortJob)
	return w.finish(job, job.Data())
}

func (w worker) runTimedJob(job jetstream.Msg) error {
	duration, err := time.ParseDuration(string(job.Data()))
	if err != nil {
		return job.NakWithDelay(20 * time.Second)
	}
	metadata, err := job.Metadata()
	if err != nil {
		return err
	}
	waited, end := time.Since(metadata.Timestamp), time.After(duration)
	for {
		select {
		case <-end:
			return w.finish(job, fmt.Appendf(nil, `{"attempt": %d, "waited": %.0f}`, metadata.NumDelivered, waited.Seconds()))
		case <-time.After(5 * time.Second):
			if err := job.InProgress(); err != nil {
				return err
			}
		}
	}
}

func (w worker) finish(job jetstream.Msg, result []byte) error {
	if _, err := w.js.Publish(context.Background(), "done", result); err != nil {
		return err
	}
	return job.Ack()
}
