// Measures the first view of the page, and the CPU time that an open page costs the nodes of a local cluster.
//
//   tests/isolated node tests/page/measure.mjs DIRECTORY_OF_THE_PROGRAMS SHARDS

import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

const SECONDS = 50;
const [tool, folder] = [resolve(process.argv[2], "cairn"), mkdtempSync(join(tmpdir(), "cairn-page-"))];
const run = (program, ...words) => execFileSync(program, words, { cwd: folder, encoding: "utf8" }).trim();

/** Returns the percent of a core that each process uses. A tick is a hundredth of a second. */
async function cpuPercents(ids) {
  const ticks = (id) => {
    const fields = readFileSync(`/proc/${id}/stat`, "utf8").split(") ")[1].split(" ");
    return Number(fields[11]) + Number(fields[12]);
  };
  const before = ids.map(ticks);
  await sleep(SECONDS * 1000);
  return ids.map((id, at) => (ticks(id) - before[at]) / SECONDS);
}

const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium") });
try {
  const [url] = /http:\S+/.exec(run(tool, "cluster", "up", "--primaries", process.argv[3]));
  const ids = ["7001", "7002"].map((port) => /process_id:(\d+)/.exec(run("redis-cli", "-p", port, "INFO"))[1]);
  await sleep(10_000);
  const [idle, page, times] = [await cpuPercents(ids), await browser.newPage(), []];
  for (let round = 0; round < 5; round++) {
    await page.goto(url);
    times.push(
      await (await page.waitForFunction(() => document.querySelector(".member") && performance.now())).jsonValue(),
    );
    await sleep(1500);
  }
  // The measured time includes one load of the page, with its check of the cluster.
  const [open] = await Promise.all([cpuPercents(ids), page.reload()]);
  const [serving, other] = open.map((percent, at) => (percent - idle[at]).toFixed(2));
  console.log(`first view: ${times.sort((one, next) => one - next)[2].toFixed()} ms`);
  console.log(`more CPU: ${serving} % on the node of the page, ${other} % on another node`);
  await page.screenshot({ path: fileURLToPath(new URL(".work/measured.png", import.meta.url)), fullPage: true });
} finally {
  await browser.close();
  run(tool, "cluster", "down");
  rmSync(folder, { recursive: true });
}
