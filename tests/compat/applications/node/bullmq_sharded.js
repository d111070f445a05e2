// A queue in each group of a sharded cluster. Each job writes down its number when it is done.
// Its id makes it harmless that the driver sends a command again.

const { FlowProducer, Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { connections, note, steps } = require("./notes");

const ROUNDS = 50;

async function main() {
  const connection = new Redis.Cluster(connections, { redisOptions: { maxRetriesPerRequest: null } });
  const flows = new FlowProducer({ connection }).on("error", console.error);
  const queues = ["{a}", "{b}"].map((name) => {
    const options = { connection, concurrency: 5, lockDuration: 10_000, stalledInterval: 2000 };
    new Worker(name, async ({ data }) => note(data.number), options).on("error", console.error);
    return new Queue(name, { connection }).on("error", console.error);
  });
  let next = 0;
  await steps(ROUNDS, async () => {
    for (const queue of queues) {
      const job = (opts) => ({ name: "job", queueName: queue.name, opts: { jobId: `j${next}`, ...opts }, data: { number: next++ } });
      await queue.addBulk([job({ delay: 100 })]);
      const { name, data, opts } = job({ priority: 3 });
      await queue.add(name, data, opts);
      await flows.add({ ...job(), children: [job()] });
    }
  });
}

main();
