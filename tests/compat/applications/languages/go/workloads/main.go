// The workloads of the drivers for Go. The contract is in languages/__init__.py.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const writers = 4

// A driver is one client of a library.
type driver interface {
	push(key, element string) error
	set(key, value string) error
	publish(channel, message string) error
	// listen returns only with an error.
	listen(channel string, subscribed func(), heard func(string)) error
	// cache returns a function that reads the key through a client-side cache.
	cache(key string) func() (string, error)
	// lock returns a function that calls its argument with the lock held, unless a rival keeps it.
	lock(name string) func(func()) error
}

var drivers = map[string]func() driver{
	"go-redis":      newGoRedis,
	"rueidis":       newRueidis,
	"hasty-rueidis": newHastyRueidis,
}

var (
	ctx       = context.Background()
	library   = os.Args[1]
	mode      = os.Args[2]
	addresses = os.Args[3:]
	connect   = drivers[library]
	notes     = must(os.OpenFile(os.Getenv("APPLICATION_NOTES"), os.O_WRONLY|os.O_APPEND, 0))
	pace      = must(time.ParseDuration(os.Getenv("APPLICATION_PACE_MS") + "ms"))
	loops     sync.WaitGroup
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func note(words ...string) {
	must(notes.WriteString(strings.ReplaceAll(strings.Join(words, " "), "\n", " ") + "\n"))
}

// succeeded notes the error, if there is one.
func succeeded(workload string, err error) bool {
	if err != nil {
		note("error", workload, err.Error())
	}
	return err == nil
}

// repeat runs steps in the background until the test asks to stop.
func repeat(step func(number string)) {
	loops.Go(func() {
		for number := 1; ; number++ {
			if _, err := os.Stat(os.Getenv("APPLICATION_STOP")); err == nil {
				return
			}
			step(strconv.Itoa(number))
			time.Sleep(pace)
		}
	})
}

func writes(key string) {
	client := connect()
	for writer := range writers {
		repeat(func(number string) {
			id := fmt.Sprintf("%d-%s", writer, number)
			if succeeded("writes", client.push(key, id)) {
				note("wrote", id)
			}
		})
	}
}

func messages(channel string) {
	publisher, subscriber := connect(), connect()
	confirmation := make(chan struct{})
	subscribed := sync.OnceFunc(func() { close(confirmation) })
	go func() {
		for {
			err := subscriber.listen(channel, subscribed, func(number string) { note("heard", number) })
			note("error", "messages", fmt.Sprint(err))
			time.Sleep(pace)
		}
	}()
	<-confirmation
	repeat(func(number string) {
		if succeeded("messages", publisher.publish(channel, number)) {
			note("published", number)
		}
	})
}

func locks(name string) {
	for _, rival := range []string{"a", "b"} {
		withLock := connect().lock(name)
		repeat(func(string) {
			succeeded("locks", withLock(func() {
				note("locked", rival)
				time.Sleep(pace)
				note("unlocking", rival)
			}))
		})
	}
}

func caches(key string) {
	writer, read := connect(), connect().cache(key)
	repeat(func(number string) {
		if !succeeded("caches", writer.set(key, number)) {
			return
		}
		note("stored", number)
		for {
			if value, err := read(); succeeded("caches", err) && value == number {
				note("cached", number)
				return
			}
			time.Sleep(pace)
		}
	})
}

func main() {
	workloads := map[string]func(string){"writes": writes, "messages": messages, "locks": locks, "caches": caches}
	for _, name := range strings.Split(os.Getenv("APPLICATION_WORKLOADS"), ",") {
		workloads[name](library + ":" + name)
	}
	loops.Wait()
	note("stopped")
	for {
		time.Sleep(time.Hour)
	}
}
