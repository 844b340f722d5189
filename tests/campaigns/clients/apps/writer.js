// Writes with ioredis, node-redis or BullMQ. ../writers.py describes the environment, the input and the output.
const { createInterface } = require("node:readline");

const { CLIENT, KEY, PASSWORD, SENTINEL_PASSWORD, SENTINELS, SSL_CERT_FILE, URL: url } = process.env;
const sentinels = SENTINELS ? SENTINELS.split(" ").map((host) => ({ host, port: 26379 })) : null;

function openIoredis(options = {}) {
  const Redis = require("ioredis");
  if (!sentinels) return new Redis(url, options).on("error", console.error);
  return new Redis({
    sentinels,
    name: "mymaster",
    password: PASSWORD,
    sentinelPassword: SENTINEL_PASSWORD,
    failoverDetector: true,
    sentinelCommandTimeout: 500,
    ...(SSL_CERT_FILE && { tls: {}, sentinelTLS: {}, enableTLSForSentinelMode: true }),
    ...options,
  }).on("error", console.error);
}

// By the name of the package. Each returns the function that writes.
const clients = {
  ioredis() {
    const client = openIoredis();
    return (number) => client.rpush(KEY, number);
  },

  async redis() {
    const { createClient, createSentinel } = require("redis");
    const tls = Boolean(SSL_CERT_FILE);
    const client = sentinels
      ? createSentinel({
          name: "mymaster",
          sentinelRootNodes: sentinels,
          nodeClientOptions: { password: PASSWORD, socket: { tls } },
          sentinelClientOptions: {
            password: SENTINEL_PASSWORD,
            pingInterval: 250,
            socket: { tls, connectTimeout: 500, socketTimeout: 500 },
          },
        })
      : createClient({ url });
    await client.on("error", console.error).connect();
    return (number) => client.rPush(KEY, number);
  },

  bullmq() {
    const { Queue, Worker } = require("bullmq");
    const connection = openIoredis({ maxRetriesPerRequest: null });
    const queue = new Queue(KEY, { connection }).on("error", console.error);
    new Worker(KEY, (job) => connection.rpush(KEY, job.data), { connection }).on("error", console.error);
    return (number) => queue.add("push", number);
  },
};

async function main() {
  const name = CLIENT.toLowerCase().replace("node-", "");
  const write = await clients[name]();
  console.log(require(`${name}/package.json`).version);
  for await (const number of createInterface({ input: process.stdin })) {
    try {
      await write(number);
      console.log("ok");
    } catch (error) {
      console.log(JSON.stringify(String(error)));
    }
  }
}

main();
