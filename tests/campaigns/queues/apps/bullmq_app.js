// BullMQ's worker, or with the argument `produce` its producer. Both record tickets as tickets.py does.
const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const options = { connection: { host: "localhost", port: 6379 } };

async function work(job) {
  await sleep(20);
  appendFileSync("done", `${job.data.ticket}\n`);
}

async function produce() {
  const queue = new Queue("tickets", options);
  for (let number = 0; ; number++) {
    const ticket = `ticket-${number}-`;
    try {
      await queue.add("work", { ticket });
      appendFileSync("acknowledged", `${ticket}\n`);
    } catch (error) {
      appendFileSync("failed", `${ticket} ${error}\n`);
    }
    await sleep(100);
  }
}

if (process.argv[2] === "produce") {
  produce();
} else {
  new Worker("tickets", work, options);
}
