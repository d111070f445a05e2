package main

import (
	"errors"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// goRedis is go-redis, with the locks of redsync.
type goRedis struct{ redis.UniversalClient }

func newGoRedis() driver {
	return goRedis{connectGoRedis(nil)}
}

func connectGoRedis(cache *redis.ClientSideCacheConfig) redis.UniversalClient {
	switch mode {
	case "sentinel":
		options := &redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses, ClientSideCacheConfig: cache}
		if cache != nil {
			return redis.NewFailoverClusterClient(options) // NewFailoverClient ignores the cache.
		}
		return redis.NewFailoverClient(options)
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses, ClientSideCacheConfig: cache})
	default:
		return redis.NewClient(&redis.Options{Addr: addresses[0], ClientSideCacheConfig: cache})
	}
}

func (c goRedis) push(key, element string) error {
	return c.RPush(ctx, key, element).Err()
}

func (c goRedis) set(key, value string) error {
	return c.Set(ctx, key, value, 0).Err()
}

func (c goRedis) publish(channel, message string) error {
	return c.Publish(ctx, channel, message).Err()
}

func (c goRedis) listen(channel string, subscribed func(), heard func(string)) error {
	subscription := c.Subscribe(ctx, channel)
	defer subscription.Close()
	if _, err := subscription.Receive(ctx); err != nil {
		return err
	}
	subscribed()
	for message := range subscription.Channel() {
		heard(message.Payload)
	}
	return redis.ErrClosed
}

func (goRedis) cache(key string) func() (string, error) {
	reader := connectGoRedis(&redis.ClientSideCacheConfig{})
	return func() (string, error) { return reader.Get(ctx, key).Result() }
}

func (c goRedis) lock(name string) func(func()) error {
	mutex := redsync.New(goredis.NewPool(c.UniversalClient)).NewMutex(name)
	return func(work func()) error {
		var taken *redsync.ErrTaken
		if err := mutex.Lock(); errors.As(err, &taken) {
			return nil
		} else if err != nil {
			return err
		}
		work()
		_, err := mutex.Unlock()
		return err
	}
}
