// Runs real BullMQ jobs for a recording: `node jobs.js PORT JOBS BACKLOG`.
// Each job adds another, so the queue keeps its length, and each recording has the same mix of commands.

const { Queue, Worker } = require("bullmq");

const [port, jobs, backlog] = process.argv.slice(2).map(Number);
const connection = { host: "127.0.0.1", port };
const queue = new Queue("jobs", { connection });
let added = 0;
let completed = 0;

async function add() {
  const number = added++;
  await queue.add("mail", { number, to: `customer-${number}@example.com`, template: "welcome" });
  return number;
}

Promise.all(Array.from({ length: backlog }, add)).then(() => {
  new Worker("jobs", add, { connection, concurrency: 50 }).on("completed", () => {
    if (++completed === jobs) process.exit(0);
  });
});
