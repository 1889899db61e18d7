// The client side of the `workloads`, `scale` and failover benchmarks, on the official Go client. Usage: bench-driver STEP [FLAG...]
//
// `bench compare` starts the servers, runs one step per process, and measures the servers meanwhile. A step
// connects, prints "ready" and waits for a line. It then does its work, prints the result as JSON and waits
// for another line. Checks that would disturb the measurement follow, and the exit status reports them.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"
)

var steps = map[string]func(options) error{
	"publish":       publish,
	"read":          read,
	"publish-acked": publishAcked,
	"publish-paced": publishSteadily,
	"get":           getRandom,
	"latency":       latency,
	"background":    background,
	"object-store":  createObjectStore,
	"object-put":    putObject,
	"object-get":    getObject,
	"bucket":        createBucket,
	"kv-overwrite":  overwriteKeys,
	"kv-update":     updateKeys,
	"kv-watch":      watchKeys,
	"read-entities": readEntities,
	"read-rare":     readRare,
	"purge":         purgeEntities,
	"service":       callService,
	"connections":   holdConnections,
	"worker":        runWorker,
	"drain":         drain,
	"drain-for":     drainFor,
	"jobs":          steadyJobs,
	"declare":       declare,
}

// options holds the flags of all steps.
type options struct {
	servers  []string
	stream   string
	shape    string
	first    int
	count    int
	size     int
	window   int
	clients  int
	streams  int
	replicas int
	entities int
	types    int
	confirm  bool
	rate     float64
	duration time.Duration
}

// result describes the measured part of a step.
type result struct {
	Count   int           `json:"count"`
	Bytes   int           `json:"bytes"`
	Elapsed time.Duration `json:"elapsed_ns"`
	// Each latency starts at the scheduled send time.
	Latencies []time.Duration `json:"latencies_ns"`
}

var commands = bufio.NewReader(os.Stdin)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 || steps[os.Args[1]] == nil {
		log.Fatal("usage: bench-driver STEP [FLAG...]; `bench compare` runs this program")
	}
	if err := steps[os.Args[1]](parse(os.Args[2:])); err != nil {
		log.Fatal(err)
	}
}

func parse(arguments []string) options {
	var o options
	flags := flag.NewFlagSet("bench-driver", flag.ExitOnError)
	servers := flags.String("servers", "", "addresses, separated by commas")
	flags.StringVar(&o.stream, "stream", "", "stream or bucket; a stream's name is also its first subject token")
	flags.StringVar(&o.shape, "shape", "random", "messages: random, json or event")
	flags.IntVar(&o.first, "first", 0, "number of the first connection")
	flags.IntVar(&o.count, "count", 0, "messages, keys or connections")
	flags.IntVar(&o.size, "size", 128, "bytes of a message, value or object")
	flags.IntVar(&o.window, "window", 1, "publishes in flight")
	flags.IntVar(&o.clients, "clients", 1, "concurrent clients")
	flags.IntVar(&o.streams, "streams", 1, "streams, named by the stream flag and a number")
	flags.IntVar(&o.replicas, "replicas", 1, "replicas of a bucket")
	flags.IntVar(&o.entities, "entities", 1, "ids in event subjects")
	flags.IntVar(&o.types, "types", 1, "common types in event subjects")
	flags.BoolVar(&o.confirm, "confirm", false, "wait for the answer to each ack")
	flags.Float64Var(&o.rate, "rate", 1, "messages per second")
	flags.DurationVar(&o.duration, "duration", time.Second, "length of a timed step")
	flags.Parse(arguments)
	o.servers = strings.Split(*servers, ",")
	return o
}

// measure runs work between the two exchanges with bench.
func measure(work func() (result, error)) error {
	fmt.Println("ready")
	if err := awaitCommand(); err != nil {
		return err
	}
	started := time.Now()
	outcome, err := work()
	if err != nil {
		return err
	}
	outcome.Elapsed = time.Since(started)
	if err := json.NewEncoder(os.Stdout).Encode(outcome); err != nil {
		return err
	}
	return awaitCommand()
}

func awaitCommand() error {
	if _, err := commands.ReadString('\n'); err != nil {
		return errors.New("bench has exited")
	}
	return nil
}
