// Subjects and payloads. Each is a function of the message's number, so a reader can check it.

package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// noise is larger than the window of S2, so payloads cut from it do not compress.
var noise = sync.OnceValue(func() []byte {
	pool := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{}).Read(pool)
	return pool
})

// randomPayload returns the number followed by noise. The size is between 8 bytes and 1 MiB.
func randomPayload(number, size int) []byte {
	payload := make([]byte, size)
	copy(payload, noise()[number*size%(len(noise())-size):])
	binary.BigEndian.PutUint64(payload, uint64(number))
	return payload
}

// jsonPayload returns an order of about 500 bytes, with repeated field names and varying values.
func jsonPayload(number int) []byte {
	random := rand.New(rand.NewPCG(uint64(number), 0))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	order := fmt.Appendf(make([]byte, 0, 640),
		`{"order":%d,"customer":"customer-%05d","status":%q,"currency":"EUR","shipping":{"country":%q,"method":%q},"items":[`,
		number, random.IntN(50_000), pick("created", "paid", "shipped"), pick("DE", "FR", "NL", "PL"), pick("standard", "express"))
	for range 4 {
		order = fmt.Appendf(order, `{"sku":"SKU-%04d","quantity":%d,"price_cents":%d99,"warehouse":%q,"gift_wrap":false},`,
			random.IntN(2000), 1+random.IntN(3), 1+random.IntN(90), pick("north", "south", "central"))
	}
	return append(order[:len(order)-1], "]}"...)
}

func (o options) subject(number int) string {
	if o.shape == "event" {
		return o.eventSubject(number)
	}
	if o.streams > 1 {
		return fmt.Sprintf("%s%d.data", o.stream, number%o.streams)
	}
	return o.stream + ".data"
}

func (o options) payload(number int) []byte {
	if o.shape == "json" {
		return jsonPayload(number)
	}
	return randomPayload(number, o.size)
}

func (o options) check(message jetstream.Msg, number int) error {
	if message.Subject() != o.subject(number) || !bytes.Equal(message.Data(), o.payload(number)) {
		return fmt.Errorf("expected message %d on %s, received %d other bytes on %s (%s)",
			number, o.subject(number), len(message.Data()), message.Subject(), message.Reply())
	}
	return nil
}
