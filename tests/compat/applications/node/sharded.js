// Count exactly once in each group of a sharded cluster, for ever, with the driver that CLIENT names.

const Redis = require("ioredis");
const { createCluster } = require("redis");
const { connections, note, steps, urls } = require("./notes");

const CLIENTS = {
  async ioredis() {
    const client = new Redis.Cluster(connections).on("error", () => {});
    return { client, send: (key, words) => client.call(...words) };
  },
  async "node-redis"() {
    const rootNodes = urls.map((url) => ({ url }));
    const client = createCluster({ rootNodes, topologyRefreshOnReconnectionAttemptStrategy: 100 });
    await client.on("error", () => {}).connect();
    return { client, send: (key, words) => client.sendCommand(key, false, words) };
  },
};

async function retried(call) {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      console.error(`retry: ${error}`);
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
}

async function main() {
  const { client, send } = await CLIENTS[process.env.CLIENT]();
  await steps(Infinity, async (step) => {
    for (const key of ["a", "b"]) {
      const count = await retried(() => send(key, ["RAFT.ONCE", "counter", String(step + 1), "INCR", key]));
      note(`${step + 1} ${count} ${await retried(() => client.get(key))}`);
    }
  });
}

main();
