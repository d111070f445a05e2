// node-redis in Cluster mode. It sends writes to the leader, and reads to all nodes.
const { createCluster } = require("redis");

const rootNodes = process.argv.slice(2).map((node) => ({ url: `redis://${node}` }));

(async () => {
  const redis = createCluster({
    rootNodes,
    useReplicas: true,
    // Ask for the next leader 100 ms after a connection has ended. The default is 5 s.
    topologyRefreshOnReconnectionAttemptStrategy: 100,
  });
  redis.on("error", () => {}); // Fires when a node is down. Without a handler, the process exits.
  await redis.connect();
  for (;;) {
    // Commands that were sent to a dead node fail. The driver does not send them again.
    await redis.incr("count").then(console.log, console.error);
  }
})();
