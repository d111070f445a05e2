// Runs the typed parsers of go-redis. The contract is in languages/test_replies.py.
package main

import (
	"context"
	"fmt"
	"net"
	"os"

	"github.com/redis/go-redis/v9"
)

func report(what any, err error) {
	if err == nil {
		fmt.Printf("%v\tok\n", what)
	} else {
		fmt.Printf("%v\t%q\n", what, err)
	}
}

func main() {
	ctx := context.Background()
	protocol := map[string]int{"2": 2, "3": 3}[os.Args[2]]
	node := redis.NewClient(&redis.Options{Addr: os.Args[1], Protocol: protocol})
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: os.Args[1], Protocol: protocol})
	for _, command := range []redis.Cmder{
		node.ACLGetUser(ctx, "default"),
		node.ACLList(ctx),
		node.ACLLog(ctx, 10),
		node.ClientInfo(ctx),
		node.ClientList(ctx),
		node.ClusterInfo(ctx),
		node.ClusterLinks(ctx),
		node.ClusterNodes(ctx),
		node.ClusterShards(ctx),
		node.ClusterSlots(ctx),
		node.Command(ctx),
		node.CommandGetKeysAndFlags(ctx, "set", "key", "value"),
		node.CommandList(ctx, nil),
		node.ConfigGet(ctx, "*"),
		node.FunctionList(ctx, redis.FunctionListQuery{WithCode: true}),
		node.FunctionStats(ctx),
		node.InfoMap(ctx, "everything"),
		node.LastSave(ctx),
		node.Latency(ctx),
		node.MemoryUsage(ctx, "stream"),
		node.PubSubNumSub(ctx, "channel"),
		node.SlowLogGet(ctx, 100),
		node.Time(ctx),
		node.XInfoConsumers(ctx, "stream", "group"),
		node.XInfoGroups(ctx, "stream"),
		node.XInfoStream(ctx, "stream"),
		node.XInfoStreamFull(ctx, "stream", 10),
		node.XPending(ctx, "stream", "group"),
		sentinel.CkQuorum(ctx, "mymaster"),
		sentinel.GetMasterAddrByName(ctx, "mymaster"),
		sentinel.Master(ctx, "mymaster"),
		sentinel.Masters(ctx),
		sentinel.Replicas(ctx, "mymaster"),
		sentinel.Sentinels(ctx, "mymaster"),
	} {
		report(command.Args(), command.Err())
	}
	for _, entry := range node.SlowLogGet(ctx, 100).Val() {
		_, _, err := net.SplitHostPort(entry.ClientAddr)
		report("SLOWLOG's address for "+entry.Args[0], err)
	}
}
