// Holds a lock of rueidislock without rivals. Arguments: an address, a duration, and NoLoopTracking.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	duration, err := time.ParseDuration(os.Args[2])
	check(err)
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption:   rueidis.ClientOption{InitAddress: os.Args[1:2]},
		NoLoopTracking: os.Args[3] == "true",
		TryNextAfter:   time.Second, // The test counts writes, so a slow commit must not cause a second attempt.
	})
	check(err)
	held, release, err := locker.TryWithContext(context.Background(), "lock")
	check(err)
	time.Sleep(duration)
	check(held.Err())
	release()
}
