// For backlogs/test_bullmq.py: one step on the queue "jobs". STEP is its name, and COUNT its size.

const { once } = require("node:events");
const { FlowProducer, Queue, Worker } = require("bullmq");
const { connections, note } = require("./notes");

const [connection] = connections;
const count = Number(process.env.COUNT);
const queue = new Queue("jobs", { connection });
const idleWorker = (options) => new Worker("jobs", null, { connection, autorun: false, ...options });

async function take(options) {
  await queue.add("job", { customer: 1 }, options);
  return idleWorker({ lockDuration: 3_600_000 }).getNextJob("token");
}

const steps = {
  add: () => queue.add("job", { customer: 1 }),

  take,

  // Add a job, and complete it. With a count, only so many completed jobs stay.
  async complete() {
    const job = await take(count ? { removeOnComplete: count } : {});
    await job.moveToCompleted("done", "token", false);
    note(job.id);
  },

  // The first check of a worker marks the active jobs, and the next one recovers those without a lock.
  async recover() {
    const worker = idleWorker({ stalledInterval: 500 });
    const recovered = once(worker, "stalled");
    worker.on("stalled", note);
    await worker.startStalledCheckTimer();
    await recovered;
  },

  drain: () => queue.drain(),

  clean: async () => (await queue.clean(0, 0, "completed")).forEach((id) => note(id)),

  async flow() {
    const children = Array.from({ length: count }, (_, number) => ({ name: "child", queueName: "jobs", data: { number } }));
    const tree = await new FlowProducer({ connection }).add({ name: "parent", queueName: "jobs", children });
    for (const { job } of [tree, ...tree.children]) note(job.id);
  },
};

steps[process.env.STEP]().then(() => process.exit());
