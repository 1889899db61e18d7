// The worker of the work-queue guide. A job is the width in pixels to which a photo is resized.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func main() {
	// On a scale-down, the worker finishes its job and takes no other.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := work(ctx); err != nil {
		log.Fatal(err)
	}
}

func work(ctx context.Context) error {
	connection, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1))
	if err != nil {
		return err
	}
	defer connection.Close()
	js, err := jetstream.New(connection)
	if err != nil {
		return err
	}
	consumer, err := js.Consumer(ctx, "jobs", "workers")
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		// One job at a time, so that new workers get the waiting ones.
		job, err := consumer.Next(jetstream.FetchMaxWait(5 * time.Second))
		if err == nil {
			err = handle(job)
		}
		if err != nil && !errors.Is(err, nats.ErrTimeout) {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	return connection.Flush()
}

func handle(job jetstream.Msg) error {
	width, err := strconv.Atoi(string(job.Data()))
	if err != nil {
		// Another attempt would fail too.
		return job.TermWithReason("not a width")
	}
	if err := resize(width); err != nil {
		log.Printf("%s: %v", job.Subject(), err)
		return job.NakWithDelay(time.Second)
	}
	if metadata, err := job.Metadata(); err == nil {
		fmt.Printf("%s %d done after %.1f s\n", job.Subject(), width, time.Since(metadata.Timestamp).Seconds())
	}
	return job.Ack()
}

// resize stands for the real work, and takes a millisecond per pixel.
func resize(width int) error {
	if os.Getenv("BUCKET") == "" {
		return errors.New("BUCKET is not set")
	}
	time.Sleep(time.Duration(width) * time.Millisecond)
	return nil
}
