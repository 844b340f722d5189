// ioredis in Sentinel mode sends one write just before it learns of a handover, to a new primary that is stalled.
// The argument has the client's options as JavaScript. The input is one line: the ID of that stopped process.
const { readSync } = require("node:fs");
const { runInNewContext } = require("node:vm");

const STALL_MS = 300;
// Timeouts that are longer than the stall must not expire because the machine is busy.
const realTimeout = setTimeout;
globalThis.setTimeout = (call, ms, ...rest) => realTimeout(call, ms > STALL_MS ? 60_000 : ms, ...rest);
const Redis = require("ioredis");

async function main() {
  const client = new Redis({ ...runInNewContext(`({${process.argv[2]}})`) }).on("error", console.error);
  await client.rpush("writes", "before");
  console.log("connected");
  const line = Buffer.alloc(32);
  const successor = Number(line.toString("utf8", 0, readSync(0, line))); // blocks, so no event is handled meanwhile
  const write = client.rpush("writes", "during");
  realTimeout(() => process.kill(successor, "SIGCONT"), STALL_MS);
  await write;
  await client.rpush("writes", "after");
  process.exit(0);
}

main();
