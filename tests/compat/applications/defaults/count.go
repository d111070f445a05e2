// Arguments: the driver and a port. See test_rolling_restart.py.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

func main() {
	client := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:" + os.Args[2]}})
	for number := 0; ; number++ {
		if err := client.Incr(context.Background(), fmt.Sprintf("%s:%d", os.Args[1], number%16)).Err(); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("ok")
		}
		time.Sleep(20 * time.Millisecond)
	}
}
