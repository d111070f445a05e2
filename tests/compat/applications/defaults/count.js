// Arguments: the driver and a port. See test_rolling_restart.py.
const [name, port] = process.argv.slice(2);

async function main() {
  const client =
    name === "ioredis"
      ? new (require("ioredis").Cluster)([{ host: "127.0.0.1", port }])
      : require("redis").createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] });
  client.on("error", () => {}); // Only failed commands count.
  if (name !== "ioredis") await client.connect();
  for (let number = 0; ; number++) {
    console.log(await client.incr(`${name}:${number % 16}`).then(() => "ok", (error) => `error ${error}`));
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

main();
