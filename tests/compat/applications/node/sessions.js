// Two servers of Express with the same sessions, on two nodes. A visitor goes from one to the other.

const { once } = require("node:events");
const express = require("express");
const session = require("express-session");
// It exports only for `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis`);
const { createClient } = require("redis");
const { note, steps, urls } = require("./notes");

const VISITS = 200;

async function serve(url) {
  const client = createClient({ url });
  client.on("error", console.error);
  await client.connect();
  const app = express();
  const store = new RedisStore({ client });
  app.use(session({ store, secret: "secret", resave: false, saveUninitialized: false }));
  app.get("/", (request, response) => {
    request.session.visits = (request.session.visits ?? 0) + 1;
    response.send(String(request.session.visits));
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}/`;
}

async function main() {
  const servers = [await serve(urls[0]), await serve(urls[1])];
  let cookie = "";
  await steps(VISITS, async (number) => {
    const response = await fetch(servers[number % 2], { headers: { cookie } });
    cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
    note(await response.text());
  });
}

main();
