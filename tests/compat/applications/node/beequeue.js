// Jobs of Bee-Queue, at once and later. Each one notes its number when it is done.

const Queue = require("bee-queue");
const { connections, note, steps } = require("./notes");

const JOBS = 200;

async function main() {
  const [queue, worker] = connections.map((redis) => new Queue("jobs", { redis, activateDelayedJobs: true }));
  for (const each of [queue, worker]) each.on("error", console.error);
  worker.process(5, async ({ data }) => note(data.number));
  await steps(JOBS, async (number) => {
    const job = queue.createJob({ number });
    if (number % 2) job.delayUntil(Date.now() + 100);
    await job.save();
  });
}

main();
