// A rate limiter on two nodes, with one driver on each. It notes the requests that pass.

const Redis = require("ioredis");
const { createClient } = require("redis");
const { RateLimiterRedis } = require("rate-limiter-flexible");
const { connections, note, steps, urls } = require("./notes");

const ALLOWED = 300;

async function main() {
  const client = createClient({ url: urls[1] });
  client.on("error", console.error);
  await client.connect();
  const limit = { points: ALLOWED, duration: 3600 };
  const limiters = [
    new RateLimiterRedis({ storeClient: new Redis(connections[0]), ...limit }),
    new RateLimiterRedis({ storeClient: client, useRedisPackage: true, ...limit }),
  ];
  await steps(ALLOWED + 100, async (number) => {
    try {
      await limiters[number % 2].consume("visitor");
      note(number);
    } catch (refusal) {
      if (refusal instanceof Error) throw refusal;
    }
  });
  note("end");
}

main();
