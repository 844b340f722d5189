// ioredis counts up in many slots until the file argv[3] exists; then it prints what it was told last, key by key.
const fs = require("node:fs");
const Redis = require("ioredis");

async function main() {
  const cluster = new Redis.Cluster([{ host: "127.0.0.1", port: Number(process.argv[2]) }], {
    clusterRetryStrategy: () => 50,
    retryDelayOnFailover: 100,
    maxRedirections: 1000,
  });
  const told = {};
  for (let number = 0; !fs.existsSync(process.argv[3]); number++) {
    const key = `ioredis:${number % 50}`;
    try {
      told[key] = await cluster.incr(key);
    } catch (_error) {
      told[key] = 0; // it may have counted or not
    }
  }
  console.log(JSON.stringify(told));
  cluster.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
