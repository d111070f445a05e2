// A load generator of real BullMQ jobs: `node bullmq.js HOST PORT CLIENTS JOBS SECONDS` prints one JSON line.
// It stops after JOBS, or after SECONDS unless that is 0.
//
// Each client adds a job, waits until the worker has completed it, and adds the next. That is a latency. The
// clients share one Queue, and the one Worker has their number as its concurrency. Any error ends the program.

const { Queue, Worker } = require("bullmq");

const SILENCE_MS = 60_000;

const [host, ...numbers] = process.argv.slice(2);
const [port, clients, jobs, secondsMax] = numbers.map(Number);
const connection = { host, port };

function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main() {
  const silence = setTimeout(fail, SILENCE_MS, `no job was completed for ${SILENCE_MS} ms`);
  const waiting = new Map();
  const queue = new Queue("jobs", { connection }).on("error", fail);
  const worker = new Worker("jobs", async (job) => job.data.number, { connection, concurrency: clients });
  worker.on("error", fail).on("failed", (_job, error) => fail(error));
  worker.on("completed", (_job, number) => {
    waiting.get(number)(); // Throws if a job is completed twice.
    waiting.delete(number);
    silence.refresh();
  });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

  const latencies = [];
  let added = 0;
  async function client() {
    while (added < jobs && performance.now() < end) {
      const number = added++;
      const completed = new Promise((resolve) => waiting.set(number, resolve));
      const sent = performance.now();
      await queue.add("mail", { number, to: `customer-${number}@example.com`, template: "welcome" });
      await completed;
      latencies.push(performance.now() - sent);
    }
  }
  const start = performance.now();
  const end = secondsMax ? start + secondsMax * 1000 : Infinity;
  await Promise.all(Array.from({ length: clients }, client));
  const seconds = (performance.now() - start) / 1000;

  latencies.sort((one, other) => one - other);
  const percentile = (share) => latencies[Math.ceil(share * added) - 1];
  const figures = { rps: added / seconds, p50_ms: percentile(0.5), p99_ms: percentile(0.99) };
  console.log(JSON.stringify({ requests: added, ...figures }));
  await Promise.all([worker.close(), queue.close()]);
  clearTimeout(silence);
}

main().catch(fail);
