// The job and the producers of BullMQ. This text follows the recipe, which has `options`, `queue` and `worker`.

const { appendFileSync, existsSync } = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");

const note = (text) => appendFileSync(process.env.APPLICATION_NOTES, `${text}\n`);
const complain = (problem) => console.log(`PROBLEM ${new Date().toISOString()} ${problem}`);

async function sendMail({ data }) {
  note(`ran ${data}`);
}

async function produce(producer) {
  for (let number = 0; !existsSync(process.env.APPLICATION_STOP); number++) {
    const job = `${producer}-${number}`;
    while (!(await queue.add("job", job).catch(complain))) await pause(500);
    note(`added ${job}`);
    await pause(200);
  }
  note(`stopped ${producer}`);
}

const seen = new WeakSet(); // Each reports an error of a shared connection.
for (const each of [options.connection, queue, worker]) {
  each.on?.("error", (error) => {
    if (!seen.has(error)) complain(error);
    seen.add(error);
  });
}
worker.on("failed", (_job, error) => complain(error));
worker.on("stalled", (id) => complain(`job ${id} has stalled`));
[0, 1].forEach(produce);
