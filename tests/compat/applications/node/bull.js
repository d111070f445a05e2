// Jobs of Bull: at once, in bulk, later, and with a priority. Each one notes its number when it is done.

const Queue = require("bull");
const { connections, note, steps } = require("./notes");

const ROUNDS = 40;

async function main() {
  const [queue, worker] = connections.map((redis) => new Queue("jobs", { redis }));
  for (const each of [queue, worker]) each.on("error", console.error);
  worker.process(5, async ({ data }) => note(data.number));
  let next = 0;
  const job = (opts) => ({ data: { number: next++ }, opts });
  await queue.addBulk(Array.from({ length: 100 }, () => job({})));
  await steps(ROUNDS, async () => {
    for (const opts of [{}, { delay: 100 }, { priority: 3 }, { lifo: true }]) {
      await queue.add({ number: next++ }, opts);
    }
  });
}

main();
