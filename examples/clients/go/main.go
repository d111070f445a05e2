// Counts with go-redis through `respraft proxy`, which hides the failure of a node.
//
//	go run . [address of the proxy]
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	address := "localhost:6379"
	if len(os.Args) > 1 {
		address = os.Args[1]
	}
	client := redis.NewClient(&redis.Options{Addr: address})
	for {
		count, err := client.Incr(context.Background(), "count").Result()
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(count)
	}
}
