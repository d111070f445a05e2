// Count for ever with a driver in one of its modes, and print each reply, as the programs of examples/clients do.

const Redis = require("ioredis");
const { createClient } = require("redis");

const nodes = process.argv.slice(2).map((node) => new URL(`redis://${node}`));
const [leader, follower] = nodes.map(({ hostname: host, port }) => ({ host, port: Number(port) }));

const CLIENTS = {
  "ioredis": () => new Redis(follower),
  "ioredis, Cluster": () => new Redis.Cluster([leader, follower]),
  "node-redis": () => createClient({ url: String(nodes[1]) }).connect(),
};

async function main() {
  const client = await CLIENTS[process.env.CLIENT]();
  for (;;) console.log(await client.incr("count"));
}

main();
