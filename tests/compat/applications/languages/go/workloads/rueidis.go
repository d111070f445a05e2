package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

// rueidisClient is rueidis, with the locks of rueidislock.
type rueidisClient struct{ rueidis.Client }

// rueidis chooses Cluster mode by itself wherever CLUSTER SLOTS works.
func rueidisOption() rueidis.ClientOption {
	option := rueidis.ClientOption{InitAddress: addresses}
	if mode == "sentinel" {
		option.Sentinel.MasterSet = "mymaster"
	}
	return option
}

func newRueidis() driver {
	return rueidisClient{must(rueidis.NewClient(rueidisOption()))}
}

func (c rueidisClient) push(key, element string) error {
	return c.Do(ctx, c.B().Rpush().Key(key).Element(element).Build()).Error()
}

func (c rueidisClient) set(key, value string) error {
	return c.Do(ctx, c.B().Set().Key(key).Value(value).Build()).Error()
}

func (c rueidisClient) publish(channel, message string) error {
	return c.Do(ctx, c.B().Publish().Channel(channel).Message(message).Build()).Error()
}

func (c rueidisClient) listen(channel string, subscribed func(), heard func(string)) error {
	hooked := rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) { subscribed() })
	return c.Receive(hooked, c.B().Subscribe().Channel(channel).Build(), func(message rueidis.PubSubMessage) {
		heard(message.Message)
	})
}

func (c rueidisClient) cache(key string) func() (string, error) {
	return func() (string, error) {
		return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).ToString()
	}
}

// By default, an attempt has 20 ms. If the first one takes longer, WithContext tracks no key and waits
// for ever, also on Redis. So a client that waits needs TryNextAfter.
func (rueidisClient) lock(name string) func(func()) error {
	option := rueidislock.LockerOption{ClientOption: rueidisOption(), TryNextAfter: time.Second}
	return holding(name, must(rueidislock.NewLocker(option)).WithContext)
}

// hastyRueidis keeps the 20 ms, and polls for the lock. Each slower attempt is an error.
type hastyRueidis struct{ driver }

func newHastyRueidis() driver {
	return hastyRueidis{newRueidis()}
}

func (hastyRueidis) lock(name string) func(func()) error {
	option := rueidislock.LockerOption{ClientOption: rueidisOption()}
	return holding(name, must(rueidislock.NewLocker(option)).TryWithContext)
}

type acquirer func(context.Context, string) (context.Context, context.CancelFunc, error)

func holding(name string, acquire acquirer) func(func()) error {
	return func(work func()) error {
		held, release, err := acquire(ctx, name)
		if errors.Is(err, rueidislock.ErrNotLocked) {
			return nil
		} else if err != nil {
			return err
		}
		defer release()
		work()
		return held.Err()
	}
}
