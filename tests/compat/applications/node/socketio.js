// Two servers of Socket.IO on two nodes. Each browser notes the messages that it gets, and each server asks who
// is connected to any server.

const { createServer } = require("node:http");
const { once } = require("node:events");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { createAdapter, createShardedAdapter } = require("@socket.io/redis-adapter");
const streams = require("@socket.io/redis-streams-adapter");
const { Emitter } = require("@socket.io/redis-emitter");
const Redis = require("ioredis");
const { createClient } = require("redis");
const { connections, note, steps, urls } = require("./notes");

const MESSAGES = 200;
const BROWSERS = 4;

async function nodeRedis(url) {
  const client = createClient({ url });
  client.on("error", console.error);
  await client.connect();
  return client;
}

const ADAPTERS = {
  "redis-adapter": async (place) =>
    createAdapter(new Redis(connections[place]), new Redis(connections[place])),
  "redis-adapter, sharded": async (place) =>
    createShardedAdapter(await nodeRedis(urls[place]), await nodeRedis(urls[place])),
  "redis-streams-adapter": async (place) => streams.createAdapter(await nodeRedis(urls[place])),
};

async function serve(place) {
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: await ADAPTERS[process.env.ADAPTER](place) });
  server.on("connection", (socket) => socket.join("room"));
  return { server, url: `http://127.0.0.1:${http.address().port}` };
}

async function main() {
  const servers = [await serve(0), await serve(1)];
  for (let browser = 0; browser < BROWSERS; browser++) {
    const socket = io(servers[browser % 2].url, { transports: ["websocket"] });
    socket.on("message", (number) => note(`${browser} ${number}`));
    await once(socket, "connect");
  }
  const emitters = servers.map(({ server }) => server);
  if (process.env.ADAPTER === "redis-adapter") emitters.push(new Emitter(new Redis(connections[0])));
  await steps(MESSAGES, async (number) => {
    if (number % 10 === 0) {
      const sockets = await servers[number % 20 / 10].server.in("room").fetchSockets();
      if (sockets.length !== BROWSERS) throw new Error(`${sockets.length} browsers are in the room`);
    }
    emitters[number % emitters.length].to("room").emit("message", number);
  });
}

main();
