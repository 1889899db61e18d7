// The publisher and the worker of docs/guides/tenants.md, in Go. That guide includes the sections of this file.
package main

import (
	"cmp"
	"context"
	"encoding/json"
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

// Section: submit
func submit(ctx context.Context, js jetstream.JetStream, tenant, id, pages string) (string, error) {
	_, err := js.Publish(ctx, "jobs."+tenant+"."+id, []byte(pages), jetstream.WithMsgID(tenant+"."+id))
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok && refusal.ErrorCode == 20013 {
		return "too many jobs, try later", nil
	}
	return "accepted", err
}

// Section: work
func work(ctx context.Context, js jetstream.JetStream) error {
	consumer, err := js.Consumer(ctx, "jobs", "workers")
	if err != nil {
		return err
	}
	// After SIGTERM, it finishes its job and takes no other.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	for ctx.Err() == nil {
		job, err := consumer.Next(jetstream.FetchMaxWait(5 * time.Second))
		if err == nil {
			err = answer(js.Conn(), job)
		}
		if err != nil && !errors.Is(err, nats.ErrTimeout) {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	return js.Conn().Flush()
}

func answer(connection *nats.Conn, job jetstream.Msg) error {
	var publisher struct{ User string } // It stays empty without a stamp.
	_ = json.Unmarshal([]byte(job.Headers().Get("Myelin-Publisher")), &publisher)
	outcome := run(connection, job)
	fmt.Printf("%s from %s: %s\n", job.Subject(), cmp.Or(publisher.User, "unknown"), outcome)
	if outcome == "done" {
		return job.Ack()
	}
	return job.Nak()
}

func run(connection *nats.Conn, job jetstream.Msg) string {
	pages, err := strconv.Atoi(string(job.Data()))
	if err != nil {
		return "failed"
	}
	for range pages {
		time.Sleep(100 * time.Millisecond) // Stands for the work on a page.
		_, err := connection.Request(job.Reply(), []byte("+WPI"), 5*time.Second)
		if errors.Is(err, nats.ErrNoResponders) {
			return "stopped"
		}
	}
	return "done"
}

// Section: main
func execute(words []string) error {
	login := nats.UserInfo(os.Getenv("NATS_USER"), os.Getenv("NATS_PASSWORD"))
	connection, err := nats.Connect(cmp.Or(os.Getenv("NATS_URL"), nats.DefaultURL), login, nats.MaxReconnects(-1))
	if err != nil {
		return err
	}
	defer connection.Close()
	js, err := jetstream.New(connection)
	switch {
	case err != nil:
		return err
	case len(words) == 4 && words[0] == "submit":
		result, err := submit(context.Background(), js, words[1], words[2], words[3])
		if err == nil {
			fmt.Println(result)
		}
		return err
	case len(words) == 1 && words[0] == "work":
		return work(context.Background(), js)
	}
	return errors.New("usage: submit TENANT ID PAGES | work")
}

func main() {
	if err := execute(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}
