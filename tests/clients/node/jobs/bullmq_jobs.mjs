// An application on BullMQ. ../../groups starts and explains it.   node bullmq_jobs.mjs worker|producer
import { appendFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const options = { connection: { host: "127.0.0.1", port: Number(process.env.JOBS_PORT) } };

async function work({ data: { number } }) {
  await pause(100);
  appendFileSync("done", `${number}\n`);
  return number;
}

async function produce(queue) {
  const ids = [];
  while (!process.stdin.resume().readableEnded) {
    await queue.add("work", { number: ids.length }).then((job) => ids.push(job.id), console.error);
    await pause(500);
  }
  console.log(String(ids.length));
  for (const [number, id] of ids.entries()) {
    while ((await queue.getJob(id)).returnvalue !== number) {
      console.error(`job ${number} has no result`);
      await pause(1000);
    }
  }
  await queue.close();
}

if (process.argv[2] === "worker") new Worker("jobs", work, options).on("error", console.error);
else await produce(new Queue("jobs", options).on("error", console.error));
