// A subscriber, which adds a job of BullMQ for each message, and the worker for these jobs. All have default settings.

const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { connections, note } = require("./notes");

const [connection] = connections;
const queue = new Queue("jobs", { connection });
const worker = new Worker("jobs", async ({ data }) => note(`bullmq ${data.number}`), { connection });
const subscriber = new Redis({ ...connection, connectionName: "subscriber" });
for (const each of [queue, worker, subscriber]) each.on("error", (error) => console.error(String(error)));

subscriber.subscribe("news");
subscriber.on("message", (_channel, number) => {
  note(`subscriber ${number}`);
  queue.add("job", { number });
});
