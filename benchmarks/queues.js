// The Node.js loads of queues.py: `node queues.js LOAD PORT WORKER_PORT SECONDS` prints one number.
// That is jobs a second for the load `bullmq`, and a median in ms for the others. Any error ends the program.

const assert = require("node:assert");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const CALLERS = 50;
const UNFINISHED_MAX = 500;
const IDLE_MS = 80; // Enough for a worker to block again.
const NAME = `jobs-${process.pid}`; // The last commands of an earlier run may have followed its FLUSHALL.
const PUSH = "return redis.call('RPUSH', KEYS[1], ARGV[1])";

const load = process.argv[2];
const [port, workerPort, seconds] = process.argv.slice(3).map(Number);

function fail(error) {
  console.error(error);
  process.exit(1);
}

const address = (port) => ({ host: "127.0.0.1", port });
const connect = (port) => new Redis(address(port)).on("error", fail);

function openQueue() {
  const queue = new Queue(NAME, { connection: address(port) }).on("error", fail);
  const options = { connection: address(workerPort), concurrency: CALLERS };
  const worker = new Worker(NAME, async (job) => job.data.number, options);
  worker.on("error", fail).on("failed", (_job, error) => fail(error));
  const add = (number) => queue.add("mail", { number, to: `customer-${number}@example.com`, template: "welcome" });
  return { add, worker };
}

// Each caller repeats `step`, which returns when its clock has started.
async function medianMs(callers, step) {
  const times = [];
  const end = performance.now() + 1000 * seconds;
  async function repeat(_, caller) {
    while (performance.now() < end) {
      const start = await step(caller);
      times.push(performance.now() - start);
    }
  }
  await Promise.all(Array.from({ length: callers }, repeat));
  return times.sort((one, other) => one - other)[times.length >> 1];
}

function wakeMs(wait, push) {
  return medianMs(1, async () => {
    const woken = wait();
    await sleep(IDLE_MS);
    const start = performance.now();
    push().catch(fail);
    await woken;
    return start;
  });
}

function writeMs(connections) {
  const pool = Array.from({ length: connections }, () => connect(port));
  return medianMs(CALLERS, async (caller) => {
    const start = performance.now();
    await pool[caller % connections].set(`key:${caller}`, "value");
    return start;
  });
}

const loads = {
  async bullmq() {
    const { add, worker } = openQueue();
    const unfinished = new Set();
    const resting = [];
    let added = 0;
    worker.on("completed", (_job, number) => {
      assert(unfinished.delete(number), `job ${number} was completed twice`);
      resting.shift()?.();
    });
    async function produce() {
      for (;;) {
        if (unfinished.size >= UNFINISHED_MAX) await new Promise((resolve) => resting.push(resolve));
        unfinished.add(added);
        await add(added++);
      }
    }
    for (let caller = 0; caller < CALLERS; caller++) produce().catch(fail);
    const completed = () => added - unfinished.size;
    while (completed() < 2 * UNFINISHED_MAX) await sleep(10); // The worker fills its slots one by one.
    const [before, start] = [completed(), performance.now()];
    await sleep(1000 * seconds);
    return (1000 * (completed() - before)) / (performance.now() - start);
  },
  idle() {
    const { add, worker } = openQueue();
    return wakeMs(() => once(worker, "active"), () => add(0));
  },
  script() {
    const [producer, worker] = [port, workerPort].map(connect);
    return wakeMs(() => worker.blpop(NAME, 0), () => producer.eval(PUSH, 1, NAME, "job"));
  },
  pool: () => writeMs(CALLERS),
  shared: () => writeMs(1),
};

loads[load]().then((figure) => process.stdout.write(`${figure}\n`, () => process.exit(0)), fail);
