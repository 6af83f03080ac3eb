// Writes to a cluster with ioredis or node-redis until standard input ends. ../cluster starts this script and explains
// its output.   node cluster_load.mjs ioredis|node-redis PREFIX TAGS HOST:PORT...
import { readFileSync } from "node:fs";
import { Cluster, Redis } from "ioredis";
import { createCluster, createSentinel } from "redis";
import { pause } from "./check.mjs";

const WORKERS = 6;
const STUCK_MS = 4000;
const [library, prefix, tagList, ...nodes] = process.argv.slice(2);
const tags = tagList.split(",");
const addresses = nodes.map((node) => ({ host: node.split(":")[0], port: Number(node.split(":")[1]) }));
const sentinelName = process.env.LOAD_SENTINEL_NAME;
const acknowledged = {};
let longestPause = 0;
let stopping = false;

const now = () => Date.now() / 1000;
// The Sentinel client of node-redis prints errors with console.log. They must not mix with the lines of JSON.
console.log = console.error;
const print = (line) => console.info(JSON.stringify(line));
const report = (operation, error) => print({ time: now(), operation, text: `${error.name}: ${error.message}` });

function tlsOptions() {
  const { LOAD_TLS_FILES: files, LOAD_USER: username, LOAD_PASSWORD: password } = process.env;
  if (!files) return {};
  const [cert, key] = ["crt", "key"].map((extension) => readFileSync(`${files}.${extension}`));
  return { username, password, tls: { ca: cert, cert, key } };
}

function connectWithSentinels() {
  if (library === "ioredis") {
    const timeouts = "LOAD_SENTINEL_TIMEOUTS" in process.env && { socketTimeout: 2000, sentinelCommandTimeout: 1000 };
    return new Redis({ name: sentinelName, sentinels: addresses, ...timeouts });
  }
  const client = createSentinel({ name: sentinelName, sentinelRootNodes: addresses });
  return client.on("error", (error) => report("connection", error)).connect();
}

async function connect() {
  if (sentinelName) return connectWithSentinels();
  if (library === "ioredis") {
    const redisOptions = { commandTimeout: 2000, connectTimeout: 2000, ...tlsOptions() };
    if ("LOAD_WITHOUT_CLUSTER" in process.env) return new Redis({ ...addresses[0], ...redisOptions });
    return new Cluster(addresses, { redisOptions });
  }
  const client = createCluster({
    rootNodes: nodes.map((node) => ({ url: `redis://${node}` })),
    // The default strategy does not connect again after a timeout.
    defaults: { socket: { connectTimeout: 2000, socketTimeout: 2000, reconnectStrategy: () => 200 } },
  });
  client.on("error", (error) => report("connection", error));
  return client.connect();
}

// node-redis can keep a command for an unreachable node for ever. Then an application must create a new client.
async function call(command) {
  const used = client;
  if (library === "ioredis" || sentinelName) return command(await used);
  const timeout = Symbol();
  const reply = await Promise.race([used.then(command), pause(STUCK_MS).then(() => timeout)]);
  if (reply !== timeout) return reply;
  if (client === used) {
    used.then((old) => old.destroy()).catch(() => {});
    client = connect();
  }
  throw new Error("timeout of the application");
}

async function work(ownTags) {
  let failures = 0;
  let lastSuccess = now();
  for (let index = 0; !stopping; index += 1) {
    // A failed write may still arrive later. So the next writes go to new keys.
    const key = `${prefix}:{${ownTags[index % ownTags.length]}}:${failures}`;
    const number = acknowledged[key]?.[0] ?? 0;
    let operation = "get";
    try {
      const found = Number(await call((cluster) => cluster.get(key)));
      if (found !== number) {
        operation = "compare";
        throw new Error(`${key} is ${found}, not ${number}`);
      }
      operation = "set";
      await call((cluster) => cluster.set(key, String(number + 1)));
    } catch (error) {
      failures += 1;
      report(operation, error);
      await pause(100);
      continue;
    }
    acknowledged[key] = [number + 1, now()];
    longestPause = Math.max(longestPause, now() - lastSuccess);
    lastSuccess = now();
    await pause(20);
  }
}

process.stdin.on("end", () => { stopping = true; }).resume();
let client = connect();
await client;
await Promise.all(Array.from({ length: WORKERS }, (_, worker) =>
  work(tags.slice((worker * tags.length) / WORKERS, ((worker + 1) * tags.length) / WORKERS))));
print({ acknowledged, longest_pause_s: longestPause });
process.exit(0);
