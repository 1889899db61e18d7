// Many connections with one subscription each. They are plain sockets, because the client library's buffers would
// take gigabytes.

package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
)

// One source address has about 28,000 ephemeral ports, and finding a free one gets slow long before they run out.
const sourceAddresses = 250

// holdConnections measures twice: opening the connections to the first server, and then one request to each from
// a client of the last.
func holdConnections(o options) error {
	caller := o.connect(len(o.servers) - 1).Conn()
	each := func(visit func(number int) error) (result, error) {
		return result{Count: o.count}, parallel(o.window, func(worker int) error {
			for number := o.first + worker; number < o.first+o.count; number += o.window {
				if err := visit(number); err != nil {
					return fmt.Errorf("connection %d: %w", number, err)
				}
			}
			return nil
		})
	}
	err := measure(func() (result, error) {
		return each(func(number int) error { return openDevice(o.servers[0], number) })
	})
	if err != nil {
		return err
	}
	if _, err := each(func(number int) error { return awaitDevice(caller, number) }); err != nil {
		return err
	}
	return measure(func() (result, error) {
		return each(func(number int) error { return callDevice(caller, number) })
	})
}

func deviceSubject(number int) string {
	return fmt.Sprintf("device.%d", number)
}

func callDevice(caller *nats.Conn, number int) error {
	reply, err := caller.Request(deviceSubject(number), nil, patience)
	if err == nil && string(reply.Data) != deviceSubject(number) {
		return fmt.Errorf("the reply came from %s", reply.Data)
	}
	return err
}

// awaitDevice waits until the subscription has reached the caller's server.
func awaitDevice(caller *nats.Conn, number int) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		err := callDevice(caller, number)
		if !errors.Is(err, nats.ErrNoResponders) || time.Now().After(deadline) {
			return err
		}
	}
}

func openDevice(server string, number int) error {
	source := &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+number%sourceAddresses))}
	dialer := net.Dialer{LocalAddr: source, Timeout: patience, KeepAlive: -1}
	socket, err := dialer.Dial("tcp", server)
	if err != nil {
		return err
	}
	subject := deviceSubject(number)
	lines := bufio.NewReaderSize(socket, 256)
	socket.SetDeadline(time.Now().Add(patience))
	if _, err := fmt.Fprintf(socket, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\nPING\r\n", subject); err != nil {
		return err
	}
	if err := serveDevice(socket, lines, subject); err != nil {
		return err
	}
	socket.SetDeadline(time.Time{})
	// A connection that fails from now on does not answer its request, which fails the step.
	go serveDevice(socket, lines, subject)
	return nil
}

// serveDevice answers pings, and requests with its own subject, until it reads a PONG.
func serveDevice(socket io.Writer, lines *bufio.Reader, subject string) error {
	for {
		line, err := lines.ReadString('\n')
		switch words := strings.Fields(line); {
		case err != nil || line == "PONG\r\n":
			return err
		case line == "PING\r\n":
			_, err = io.WriteString(socket, "PONG\r\n")
		case len(words) == 5 && words[0] == "MSG":
			_, err = fmt.Fprintf(socket, "PUB %s %d\r\n%s\r\n", words[3], len(subject), subject)
		case strings.HasPrefix(line, "-ERR"):
			err = errors.New(line)
		}
		if err != nil {
			return err
		}
	}
}
