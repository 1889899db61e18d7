// Request and reply with a queue group.

package main

import (
	"bytes"
	"fmt"
	"log"

	"github.com/nats-io/nats.go"
)

const (
	serviceSubject   = "service.echo"
	membersPerServer = 2
)

// callService has each client send one request at a time. Every server has members of the queue group.
func callService(o options) error {
	for member := range membersPerServer * len(o.servers) {
		connection := o.connect(member).Conn()
		_, err := connection.QueueSubscribe(serviceSubject, "workers", func(request *nats.Msg) {
			if err := request.Respond(request.Data); err != nil {
				log.Fatal(err)
			}
		})
		if err != nil {
			return err
		}
		if err := connection.FlushTimeout(patience); err != nil {
			return err
		}
	}
	clients := o.connectAll()
	noise()
	return measure(func() (result, error) {
		return repeat(o.clients, o.duration, func(client, number int) error {
			payload := o.payload(number)
			reply, err := clients[client].Conn().Request(serviceSubject, payload, patience)
			if err == nil && !bytes.Equal(reply.Data, payload) {
				return fmt.Errorf("request %d received the reply to another", number)
			}
			return err
		})
	})
}
