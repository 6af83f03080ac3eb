// Uses the page in headless Chromium, with a real cluster. The tests run in order, and share this cluster.
// CAIRN_PROGRAMS names the directory of the programs. The screenshots go to .work.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

const MARKUP = "<img/src=x/onerror=alert(1)>";
const PORTS = [7001, 7002, 7003, 7004, 7005, 7006];
const [folder, programs] = [mkdtempSync(join(tmpdir(), "cairn-page-")), resolve(process.env.CAIRN_PROGRAMS)];
const run = (program, ...words) => execFileSync(program, words.map(String), { cwd: folder, encoding: "utf8" }).trim();
const cli = (port, ...words) => run("redis-cli", "-c", "-p", port, ...words);
const cluster = (...words) => run(join(programs, "cairn"), "cluster", ...words);
const faults = [];
let browser, page, url, load;

const see = (where, text) => page.locator(where).getByText(text).first().waitFor();
const click = (name) => page.getByRole("button", { name, exact: true }).last().click();
const choose = (group, name) => page.locator(group).getByLabel(name).check();
const capture = (name) =>
  page.screenshot({ path: fileURLToPath(new URL(`.work/${name}.png`, import.meta.url)), fullPage: true });

before(async () => {
  [url] = /http:\S+/.exec(cluster("up"));
  run("redis-benchmark", "--cluster", "-p", 7001, "-t", "set", "-n", 50_000, "-r", 50_000, "-P", 50, "-q");
  cli(7001, "SET", `{b}${MARKUP}`, "x".repeat(100_000));
  load = spawn("redis-cli", ["-c", "-p", "7001", "-r", "60000", "-i", "0.005", "STRLEN", `{b}${MARKUP}`], {
    stdio: "ignore",
  });
  const args = ["--no-proxy-server", "--host-resolver-rules=MAP *.example 127.0.0.1"];
  browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium"), args });
  page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  page.setDefaultTimeout(60_000);
  page.on("pageerror", (error) => faults.push(error));
  page.on("console", (line) => /Content Security Policy/.test(line.text()) && faults.push(line.text()));
  page.on("request", (request) => new URL(request.url()).origin === new URL(url).origin || faults.push(request.url()));
  await page.goto(url);
});

after(async () => {
  load?.kill();
  await browser?.close();
  cluster("down");
  rmSync(folder, { recursive: true });
});

test("the cluster is shown in light and dark, and on a phone", async () => {
  await see("#state", "Healthy");
  await see("#charts strong", "100 %");
  await see("#details", "accepted");
  assert.equal(await page.locator("#shards .member").count(), 6);
  await capture("light");
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 360, height: 740 });
  await capture("phone");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await page.setViewportSize({ width: 1280, height: 800 });
});

test("the map has four colourings, and follows the keyboard", async () => {
  await page.locator("#map").press("End");
  await see("#map-slot", "Slot 16383 · 127.0.0.1:7003");
  await choose("#map-mode", "Load");
  await see("#map-legend", "cluster-slot-stats-enabled");
  for (const port of PORTS) cli(port, "CONFIG", "SET", "cluster-slot-stats-enabled", "yes");
  for (const [mode, unit] of [
    ["Memory", "KB"],
    ["Load", "of CPU a second"],
    ["Keys", "keys"],
  ]) {
    await choose("#map-mode", mode);
    await see("#map-legend", unit);
  }
});

test("keys, commands and client names stay text", async () => {
  const named = spawn("redis-cli", ["-p", "7001"]);
  named.stdin.write(`CLIENT SETNAME ${MARKUP}\n`);
  cli(7001, "EVAL", "for i = 1, 1e7 do end", 0, MARKUP);
  for (const [topic, start, head] of [
    ["Large keys", "Scan", "Database"],
    ["Hot keys", "Measure", "CPU time"],
    ["Clients", "Refresh", "Idle"],
    ["Slow commands", "Refresh", "When"],
  ]) {
    await choose("#topic", topic);
    await click(start);
    await see("#details th", head);
    await see("#details code", MARKUP);
    assert.equal(await page.locator("main img").count(), 0);
  }
  named.stdin.end();
  await capture("dark");
});

test("an index is shown with the figures of all shards", async () => {
  cli(7001, "ft.create", "<b>shop", "prefix", 1, "item:", "schema", "price", "numeric");
  for (const [number, price] of [1, 2, 3, 4, "invalid"].entries()) cli(7001, "hset", `item:${number}`, "price", price);
  cli(7002, "ft.search", "<b>shop", "*");
  await see("#indexes", /^<b>shop4[\d.]+ K?B1100 %3[\d.]+ [µm]s$/);
  await capture("indexes");
  cli(7001, "ft.dropindex", "<b>shop", "dd");
  await page.locator("#indexes").waitFor({ state: "hidden" });
});

test("a rebalance shows its plan first", async () => {
  const counts = () =>
    JSON.parse(cluster("status", "--json")).nodes.map((node) =>
      node.slots.reduce((sum, [first, last]) => sum + last - first + 1, 0),
    );
  cluster("reshard", "--slots", "0-999", "--to", cli(7002, "CLUSTER", "MYID"));
  await click("Rebalance…");
  await see("#plan", /Move [\d,]+ slots from 127.0.0.1:7002 to 127.0.0.1:7001/);
  await capture("plan");
  assert.equal(Math.max(...counts()), 6461);
  await page.locator("#confirm").click();
  await see("#outcome", /^Moved/);
  await click("Close");
  assert.equal(Math.max(...counts()), 5462);
});

test("a move of the tool is shown while it runs", async () => {
  cli(7001, "EVAL", "for i = 1, 300 do redis.call('setrange', '{b}' .. i, 3e5, 'x') end", 1, "b");
  const target = cli(7002, "CLUSTER", "MYID");
  cli(7002, "CLIENT", "PAUSE", 30_000, "WRITE");
  assert.equal(cli(7001, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target), "OK");
  await see("#moves", "Moving 3300-3300 from 127.0.0.1:7001 to 127.0.0.1:7002");
  cli(7002, "CLIENT", "UNPAUSE");
  await page.locator("#moves progress").waitFor({ state: "detached" });
});

test("another site can neither read nor change anything", async () => {
  const site = createServer((_, response) => response.setHeader("content-type", "text/html").end("")).listen(
    8000,
    "127.0.0.1",
  );
  const other = await browser.newPage();
  await other.goto("http://other.example:8000/");
  site.close();
  const body = JSON.stringify({ node: cli(7004, "CLUSTER", "MYID") });
  const attempt = (path, options) =>
    other.evaluate(
      (call) =>
        fetch(...call).then(
          (reply) => reply.text(),
          () => "",
        ),
      [url + path, options],
    );
  assert.equal(await attempt("metrics", {}), "");
  for (const mode of ["cors", "no-cors"]) {
    assert.equal(await attempt("api/failover", { method: "POST", mode, body, headers: { "X-Cairn-Page": "1" } }), "");
  }
  assert.doesNotMatch(cli(7004, "INFO", "commandstats"), /failover/);
  assert.equal((await other.goto(url.replace("127.0.0.1", "other.example"))).status(), 403);
  await other.close();
});

test("a failover works with the keyboard", async () => {
  await page.getByLabel("Fail over to 127.0.0.1:7004").focus();
  // An update of the page must not take the focus away.
  await page.waitForResponse("**/api/overview");
  await page.waitForResponse("**/api/overview");
  await page.keyboard.press("Enter");
  await see("#plan", "127.0.0.1:7001 becomes its replica");
  assert.match(cli(7004, "ROLE"), /^slave/);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await see("#outcome", "127.0.0.1:7004 is the primary now");
  assert.match(cli(7004, "ROLE"), /^master/);
  await page.keyboard.press("Escape");
});

test("a killed primary is named with a remedy, and comes back", async () => {
  process.kill(Number(/process_id:(\d+)/.exec(cli(7003, "INFO"))[1]), "SIGKILL");
  await see("#problems", "cannot reach 127.0.0.1:7003");
  await see("#problems", "127.0.0.1:7006 has no replica");
  await see("#problems", "Start it again");
  await capture("failure");
  cluster("up");
  await see("#state", "Healthy");
});

test("a server without a cluster asks for its password", async () => {
  mkdirSync(join(folder, "single"));
  const server = spawn(join(programs, "cairn-server"), ["--metrics-port", "9121", "--requirepass", "sé:cret"], {
    cwd: join(folder, "single"),
  });
  try {
    await new Promise((ready, failed) =>
      server.on("exit", failed).stdout.on("data", (text) => /To watch it/.test(text) && ready()),
    );
    await page.goto("about:blank");
    url = "http://127.0.0.1:9121/";
    await page.goto(url);
    for (const [password, where, text] of [
      ["wrong", "#login", "WRONGPASS"],
      ["sé:cret", "#state", "Healthy"],
    ]) {
      await page.getByLabel("Password").fill(password);
      await page.keyboard.press("Enter");
      await see(where, text);
    }
    await capture("standalone");
    cli(6379, "--no-auth-warning", "-a", "sé:cret", "CONFIG", "SET", "maxmemory", "1");
    await see("#state", "Needs attention");
    await see("#problems", "Raise maxmemory");
    await see("#details", "refused: OOM");
  } finally {
    server.kill("SIGKILL");
  }
  await see("#error", "The figures below are old");
});

test("the page had no error, and loaded nothing from elsewhere", () => assert.deepEqual(faults, []));
