// An event store with subjects `<stream>.<entity>.<type>`. The entities take turns, so the events of each are
// spread over the whole stream, as are those of the type "rare".

package main

import (
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const rareEventsMax = 200

// rareStride is the length of the runs of events that contain one rare event each.
func (o options) rareStride() int {
	return max(o.count/rareEventsMax, 10)
}

// eventType returns o.types for a rare event. Its position in the run varies, so that its entity does too.
func (o options) eventType(number int) int {
	if run := number / o.rareStride(); run < rareEventsMax && number%o.rareStride() == run%o.rareStride() {
		return o.types
	}
	return number / o.entities % o.types
}

func (o options) eventSubject(number int) string {
	name := "rare"
	if kind := o.eventType(number); kind < o.types {
		name = "type" + strconv.Itoa(kind)
	}
	return o.stream + "." + strconv.Itoa(number%o.entities) + "." + name
}

func (o options) entityFilter(entity int) string {
	return fmt.Sprintf("%s.%d.*", o.stream, entity)
}

func (o options) eventsOf(entity int) (numbers []int) {
	for number := entity; number < o.count; number += o.entities {
		numbers = append(numbers, number)
	}
	return numbers
}

// nthEntity visits every entity once, in an order that defeats read-ahead. The factor is a prime above any count.
func (o options) nthEntity(number int) int {
	return number * 15_485_863 % o.entities
}

// expectEvents checks the numbers of messages and subjects.
func (o options) expectEvents(js jetstream.JetStream) error {
	used := make([]bool, o.entities*(o.types+1))
	var subjects uint64
	for number := range o.count {
		if slot := &used[o.eventType(number)*o.entities+number%o.entities]; !*slot {
			*slot = true
			subjects++
		}
	}
	state, err := streamState(js, o.stream)
	if err == nil && (state.Msgs != uint64(o.count) || state.NumSubjects != subjects) {
		return fmt.Errorf("stream %s holds %d messages on %d subjects instead of %d on %d",
			o.stream, state.Msgs, state.NumSubjects, o.count, subjects)
	}
	return err
}

// readFiltered creates a consumer, checks that it delivers exactly these events, and deletes it.
func (o options) readFiltered(js jetstream.JetStream, filter string, numbers []int) error {
	consumer, err := js.CreateConsumer(ctx, o.stream, jetstream.ConsumerConfig{
		FilterSubject: filter, AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, InactiveThreshold: patience,
	})
	if err != nil {
		return err
	}
	if pending := consumer.CachedInfo().NumPending; pending != uint64(len(numbers)) {
		return fmt.Errorf("%s matches %d messages instead of %d", filter, pending, len(numbers))
	}
	batch, err := consumer.Fetch(len(numbers), jetstream.FetchMaxWait(patience), jetstream.FetchHeartbeat(patience/3))
	if err != nil {
		return err
	}
	for _, number := range numbers {
		message, ok := <-batch.Messages()
		if !ok {
			return fmt.Errorf("the fetch of %s ended before event %d: %v", filter, number, batch.Error())
		}
		if err := o.check(message, number); err != nil {
			return err
		}
	}
	return js.DeleteConsumer(ctx, o.stream, consumer.CachedInfo().Name)
}

func readEntities(o options) error {
	js := o.connect(0)
	noise()
	return measure(func() (result, error) {
		return repeat(1, o.duration, func(_, number int) error {
			entity := o.nthEntity(number)
			return o.readFiltered(js, o.entityFilter(entity), o.eventsOf(entity))
		})
	})
}

func readRare(o options) error {
	js := o.connect(0)
	var numbers []int
	for number := range o.count {
		if o.eventType(number) == o.types {
			numbers = append(numbers, number)
		}
	}
	noise()
	return measure(func() (result, error) {
		return repeat(1, o.duration, func(_, _ int) error { return o.readFiltered(js, o.stream+".*.rare", numbers) })
	})
}

// purgeEntities purges one entity after another, but at most half of them, so that the stream stays large.
func purgeEntities(o options) error {
	js := o.connect(0)
	stream, err := js.Stream(ctx, o.stream)
	if err != nil {
		return err
	}
	left := o.count
	err = measure(func() (outcome result, err error) {
		deadline := time.Now().Add(o.duration)
		for err == nil && (outcome.Count == 0 || outcome.Count < o.entities/2 && time.Now().Before(deadline)) {
			entity := o.nthEntity(outcome.Count)
			err = stream.Purge(ctx, jetstream.WithPurgeSubject(o.entityFilter(entity)))
			left -= len(o.eventsOf(entity))
			outcome.Count++
		}
		return outcome, err
	})
	if err != nil {
		return err
	}
	return expectMessages(js, o.stream, left)
}
