// Measures the first view of the page, and the CPU time that an open page costs the nodes of a local cluster.
// With KEYS, it writes this number of keys, and measures the first page of the key browser instead.
//
//   tests/isolated node tests/page/measure.mjs DIRECTORY_OF_THE_PROGRAMS SHARDS [KEYS]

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

const median = (times) => times.sort((one, next) => one - next)[times.length >> 1].toFixed();

async function measureOverview(page, url) {
  const ids = ["7001", "7002"].map((port) => /process_id:(\d+)/.exec(run("redis-cli", "-p", port, "INFO"))[1]);
  await sleep(10_000);
  const [idle, times] = [await cpuPercents(ids), []];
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
  console.log(`first view: ${median(times)} ms`);
  console.log(`more CPU: ${serving} % on the node of the page, ${other} % on another node`);
}

/** Writes `count` keys. Each primary tries all of them, and accepts those of its own slots. */
function fill(count) {
  const script = `#!lua flags=allow-cross-slot-keys
    for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.pcall('SET', 'user:' .. i, 'value ' .. i) end`;
  const primaries = JSON.parse(run(tool, "cluster", "status", "--json")).nodes.filter((node) => node.slots.length);
  for (let first = 1; first <= count; first += 100_000) {
    for (const port of primaries.map((node) => node.address.split(":")[1])) {
      run("redis-cli", "-p", port, "EVAL", script, "0", String(first), String(Math.min(first + 99_999, count)));
    }
  }
}

async function measureKeys(page, url, count) {
  fill(count);
  // The nodes first write their checkpoints.
  await sleep(20_000);
  // The page itself notes when the list is full or complete, because Playwright sees it later.
  await page.addInitScript(() => {
    const note = () => {
      const isShown = /^(Keys|No key)/.test(document.querySelector("#key-status")?.textContent);
      window.shownMs = isShown ? (window.shownMs ?? performance.now()) : undefined;
    };
    new MutationObserver(note).observe(document, { childList: true, subtree: true });
  });
  const shownMs = async () =>
    (await page.waitForFunction(() => window.shownMs, null, { timeout: 120_000 })).jsonValue();
  const times = [];
  for (let round = 0; round < 5; round++) {
    await page.goto("about:blank");
    await page.goto(`${url}#keys`);
    times.push(await shownMs());
    await sleep(1500);
  }
  console.log(await page.locator("#summary", { hasText: "keys" }).textContent());
  console.log(`from the address to the first page of keys: ${median(times)} ms`);
  for (const pattern of ["*", "user:*77", "user:77", "missing:*"]) {
    await page.getByLabel("Pattern").fill(pattern);
    const searches = [];
    for (let round = 0; round < 3; round++) {
      const startMs = await page.evaluate(() => {
        const nowMs = performance.now();
        document.querySelector("#key-form").requestSubmit();
        return nowMs;
      });
      searches.push((await shownMs()) - startMs);
    }
    console.log(`search for ${pattern}: ${median(searches)} ms (${await page.locator("#key-status").textContent()})`);
  }
}

const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium") });
try {
  const [url] = /http:\S+/.exec(run(tool, "cluster", "up", "--primaries", process.argv[3]));
  const page = await browser.newPage();
  await (process.argv[4] ? measureKeys(page, url, Number(process.argv[4])) : measureOverview(page, url));
  await page.screenshot({ path: fileURLToPath(new URL(".work/measured.png", import.meta.url)), fullPage: true });
} finally {
  await browser.close();
  run(tool, "cluster", "down");
  rmSync(folder, { recursive: true });
}
