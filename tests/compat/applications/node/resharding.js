// Count, take locks and run jobs with ioredis, until the file STOP exists. resharding_work.py is alike.

const { existsSync } = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");
const Redis = require("ioredis");
const { connections, note, steps } = require("./notes");

const KEYS = 40;

const client = new Redis.Cluster(connections).on("error", () => {});
let number = 0;

async function send(...words) {
  for (;;) {
    try {
      return await client.call(...words);
    } catch (error) {
      note(`error ${error}`);
      await pause(50);
    }
  }
}

const once = (...words) => send("RAFT.ONCE", "node", ++number, ...words);

steps(Infinity, async (step) => {
  if (existsSync(process.env.STOP)) process.exit(0);
  const place = step % KEYS;
  note(`count ${place} ${await once("INCR", `work:count:${place}`)}`);
  if (await once("SET", `work:lock:${place}`, "node", "NX", "PX", 600000)) {
    note(`token ${place} ${await send("RAFT.REVISION", `work:lock:${place}`)}`);
    if ((await once("DEL", `work:lock:${place}`)) !== 1) throw new Error("a lock was lost");
  }
  await once("LPUSH", `work:jobs:${place}`, `node-${step}`);
  note(`queued ${place} node-${step}`);
  const job = await once("RPOP", `work:jobs:${(place * 7) % KEYS}`);
  if (job) note(`done ${(place * 7) % KEYS} ${job}`);
});
