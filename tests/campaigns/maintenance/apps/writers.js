// The ioredis and BullMQ clients, with default settings. ../clients.py describes the argument and the records.
const { appendFileSync, readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer } = require("bullmq");
const Redis = require("ioredis");

const plan = JSON.parse(process.argv[2]);

function transactions(name, connection) {
  const redis = new Redis(connection).on("error", console.error);
  // Each connection has its own script, so that none restores the script of another by reconnecting.
  redis.defineCommand("push", { numberOfKeys: 1, lua: `return redis.call('RPUSH', KEYS[1], ARGV[1]) -- ${name}` });
  async function write(number) {
    for (const [error] of await redis.multi().rpush(name, number).push(`${name}:script`, number).exec()) {
      if (error) throw error;
    }
  }
  return { write, close: () => redis.disconnect() };
}

function flows(name, connection) {
  const producer = new FlowProducer({ connection }).on("error", console.error);
  const job = (role, number) => ({ name: role, queueName: name, opts: { jobId: `${role}-${number}` } });
  const write = (number) => producer.add({ ...job("parent", number), children: [job("child", number)] });
  return { write, close: () => producer.close() };
}

async function keepWriting(name) {
  const connect = { ioredis: transactions, bullmq: flows }[plan.kind];
  let password, client;
  for (let number = 0; ; number++) {
    const current = readFileSync("password", "utf8");
    if (current !== password) {
      await client?.close();
      password = current;
      client = connect(name, { host: "127.0.0.1", port: plan.port, db: plan.db, password });
    }
    const began = Date.now() / 1000;
    const problem = await client.write(number).then(() => "", String);
    appendFileSync(`${name}.jsonl`, `${JSON.stringify([number, began, Date.now() / 1000, password, problem])}\n`);
    await sleep(plan.interval_s * 1000);
  }
}

plan.names.forEach(keepWriting);
