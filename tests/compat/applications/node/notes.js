// What the programs need to work with tests/compat/applications/trial.py.

const { appendFileSync } = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");

const addresses = process.argv.slice(2).map((each) => new URL(each));

module.exports = {
  // The nodes that survive, as drivers want them.
  urls: addresses.map(String),
  connections: addresses.map(({ hostname: host, port }) => ({ host, port: Number(port) })),

  // Write down that a piece of work was done.
  note: (text) => appendFileSync(process.env.APPLICATION_NOTES, `${text}\n`),

  // Do the steps 0, 1, 2 and so on, slowly enough for the leader to die between them.
  async steps(count, step) {
    for (let number = 0; number < count; number++) {
      await step(number);
      await pause(5);
    }
  },
};
