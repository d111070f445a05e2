// Jobs of all kinds in one queue: at once, in bulk, later, with a priority, and with children. The first job has as
// many children as one transaction may add.
// Each one writes down its number when it is done.

const { FlowProducer, Queue, Worker } = require("bullmq");
const { connections, note } = require("./notes");

const CHILDREN = 1200;
const ROUNDS = 30;

async function main() {
  const [connection] = connections;
  const queue = new Queue("jobs", { connection });
  const flows = new FlowProducer({ connection });
  const worker = new Worker("jobs", async ({ data }) => note(data.number), { connection, concurrency: 5 });
  for (const each of [queue, flows, worker]) each.on("error", console.error);
  const job = (number, opts) => ({ name: "job", queueName: "jobs", data: { number }, opts });
  let next = 0;
  await flows.add({ ...job(next++), children: Array.from({ length: CHILDREN }, () => job(next++)) });
  await queue.addBulk(Array.from({ length: 99 }, () => job(next++)));
  for (let round = 0; round < ROUNDS; round++) {
    await queue.add("job", { number: next++ }, { delay: 100 });
    await queue.add("job", { number: next++ }, { priority: 3 });
    await flows.add({ ...job(next++), children: [job(next++), job(next++)] });
  }
  console.log("all jobs are added");
}

main();
