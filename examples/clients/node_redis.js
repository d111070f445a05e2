// node-redis asks Sentinel for the leader. Each node of respraft answers as a sentinel.
const { createSentinel } = require("redis");

const nodes = process.argv.slice(2).map((node) => node.split(":"));
const sentinelRootNodes = nodes.map(([host, port]) => ({ host, port: Number(port) }));

(async () => {
  const redis = createSentinel({ name: "mymaster", sentinelRootNodes });
  redis.on("error", () => {}); // Fires when a node is down. Without a handler, the process exits.
  await redis.connect();
  for (;;) console.log(await redis.incr("count"));
})();
