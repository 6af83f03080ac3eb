// The functions of node-redis for filters, sketches and time series, in both protocols.
import assert from "node:assert/strict";
import { createClient, createCluster, RESP_TYPES } from "redis";

const { deepEqual: equal } = assert;
const sample = (timestamp, value) => ({ timestamp, value });

// Compares only the fields that `wanted` has.
function includes(found, wanted) {
  for (const [name, value] of Object.entries(wanted)) equal(found[name], value, `${name} in ${JSON.stringify(found)}`);
}

async function copyFilter(commands, source, destination) {
  let { iterator, chunk } = await commands.scanDump(source, 0);
  while (iterator) {
    equal(String(await commands.loadChunk(destination, iterator, chunk)), "OK");
    ({ iterator, chunk } = await commands.scanDump(source, iterator));
  }
}

async function checkBloom(bf, binary, key) {
  equal(await bf.reserve(key, 0.001, 100, { EXPANSION: 4 }), "OK");
  equal(await bf.add(key, "Zoë"), true);
  equal(await bf.mAdd(key, ["Zoë", "a"]), [false, true]);
  equal(await bf.insert(`${key}new`, ["a", "a"], { CAPACITY: 50, ERROR: 0.01, NONSCALING: true }), [true, false]);
  equal([await bf.exists(key, "a"), await bf.card(key)], [true, 2]);
  includes(await bf.info(key), { Capacity: 100, "Number of items inserted": 2, "Expansion rate": 4 });
  await copyFilter(binary, key, `${key}copy`);
  equal(await bf.mExists(`${key}copy`, ["Zoë", "b"]), [true, false]);
}

async function checkCuckoo(cf, binary, key, RESP) {
  equal(await cf.reserve(key, 128, { BUCKETSIZE: 4, MAXITERATIONS: 30, EXPANSION: 2 }), "OK");
  equal([await cf.add(key, "a"), await cf.addNX(key, "a")], [true, false]);
  equal(await cf.insert(key, ["a", "b"], { NOCREATE: true }), [true, true]);
  equal(await cf.insertNX(`${key}new`, ["a", "a"], { CAPACITY: 64 }), RESP === 2 ? [true, false] : [1, 0]);
  equal([await cf.del(key, "b"), await cf.exists(key, "b")], [true, false]);
  includes(await cf.info(key), { "Number of buckets": 32, "Number of items deleted": 1, "Max iterations": 30 });
  await copyFilter(binary, key, `${key}copy`);
  equal(await cf.count(`${key}copy`, "a"), 2);
}

async function checkCountMin(cms, key) {
  equal([await cms.initByDim(key, 200, 7), await cms.initByProb(`${key}sum`, 0.01, 0.01)], ["OK", "OK"]);
  equal(await cms.incrBy(key, { item: "a", incrementBy: 3 }), [3]);
  equal(await cms.merge(`${key}sum`, [{ name: key, weight: 2 }]), "OK");
  equal(await cms.query(`${key}sum`, ["a", "b"]), [6, 0]);
  includes(await cms.info(`${key}sum`), { width: 200, depth: 7, count: 6 });
}

async function checkTopK(topK, key) {
  equal(await topK.reserve(key, 2, { width: 200, depth: 5, decay: 0.5 }), "OK");
  equal(await topK.add(key, ["a", "a", "b"]), [null, null, null]);
  equal(await topK.incrBy(key, { item: "c", incrementBy: 5 }), ["b"]);
  equal(await topK.query(key, ["a", "b"]), [true, false]);
  equal(await topK.count(key, ["c", "a"]), [5, 2]);
  equal(await topK.list(key), ["c", "a"]);
  equal((await topK.listWithCount(key))[0], { item: "c", count: 5 });
  includes(await topK.info(key), { k: 2, width: 200, depth: 5, decay: 0.5 });
}

async function checkTDigest(digest, key) {
  equal([await digest.create(key, { COMPRESSION: 200 }), await digest.add(key, [1.5, 2, 3, 4, 9.5])], ["OK", "OK"]);
  equal([await digest.min(key), await digest.max(key), await digest.trimmedMean(key, 0.2, 0.8)], [1.5, 9.5, 3]);
  equal(await digest.quantile(key, [0.5, 1]), [3, 9.5]);
  equal(await digest.cdf(key, [5]), [0.8]);
  equal(await digest.rank(key, [0, 5]), [-1, 4]);
  equal(await digest.revRank(key, [0, 5]), [5, 1]);
  equal(await digest.byRank(key, [0, 1]), [1.5, 2]);
  equal(await digest.byRevRank(key, [0, 1]), [9.5, 4]);
  equal(await digest.merge(`${key}sum`, [key], { COMPRESSION: 50, OVERRIDE: true }), "OK");
  includes(await digest.info(`${key}sum`), { Compression: 50, Observations: 5 });
  equal([await digest.reset(key), await digest.min(key)], ["OK", NaN]);
}

async function checkSeries(ts, key, run, RESP) {
  const sums = `${key}sums`;
  const IGNORE = { maxTimeDiff: 5, maxValDiff: 0.25 };
  equal(await ts.create(key, { RETENTION: 9000, ENCODING: "UNCOMPRESSED", DUPLICATE_POLICY: "LAST", IGNORE }), "OK");
  equal(await ts.alter(key, { LABELS: { run, room: "hall" } }), "OK");
  equal(await ts.create(sums, { LABELS: { sums: run } }), "OK");
  equal([await ts.createRule(key, sums, "SUM", 1000, 0), await ts.get(key)], ["OK", null]);
  equal([await ts.add(key, 1000, 1), await ts.add(key, 1000, 0.5, { ON_DUPLICATE: "SUM" })], [1000, 1000]);
  equal(await ts.mAdd([sample(1500, 2.5), sample(2000, 5)].map((fields) => ({ key, ...fields }))), [1500, 2000]);
  equal([await ts.incrBy(key, 2, { TIMESTAMP: 2500 }), await ts.decrBy(key, 1, { TIMESTAMP: 4000 })], [2500, 4000]);
  equal([await ts.get(sums), await ts.get(sums, { LATEST: true })], [sample(2000, 12), sample(4000, 6)]);
  equal(await ts.range(key, "-", "+", { FILTER_BY_TS: [1000, 2500] }), [sample(1000, 1.5), sample(2500, 7)]);
  equal(await ts.range(sums, "-", "+", { LATEST: true, FILTER_BY_VALUE: { min: 5, max: 9 } }), [sample(4000, 6)]);
  const AGGREGATION = { type: "COUNT", timeBucket: 1000, BUCKETTIMESTAMP: "~", EMPTY: true };
  equal(await ts.revRange(key, "-", "+", { COUNT: 2, ALIGN: 0, AGGREGATION }), [sample(4500, 1), sample(3500, 0)]);
  const info = await ts.info(key);
  includes(info, { totalSamples: 5, lastTimestamp: 4000, retentionTime: 9000, ignoreMaxValDiff: 0.25 });
  if (RESP === 2) equal(info.rules, [{ key: sums, timeBucket: 1000, aggregationType: "SUM" }]);
  else equal(info.rules[sums], [1000, "SUM", 0]);
  const debug = await ts.infoDebug(sums);
  includes(debug, { keySelfName: sums, sourceKey: key });
  includes((debug.chunks ?? debug.Chunks)[0], { startTimestamp: 1000, endTimestamp: 2000, samples: 2 });
}

// Checks the queries for all series of `checkSeries`. In a cluster, each shard has some of these series.
async function checkLabels(ts, keys, run, RESP) {
  const filter = `run=${run}`;
  // The library returns objects without a prototype, and `structuredClone` gives them one.
  const equalForEach = (names, found, wanted) =>
    equal(structuredClone(found), Object.fromEntries(names.map((name) => [name, wanted])));
  const [all, some, last] = [{ run, room: "hall" }, { room: "hall", floor: null }, sample(4000, 6)];
  const names = Object.keys(some);
  equal((await ts.queryIndex(filter)).sort(), keys);
  const sums = keys.map((key) => `${key}sums`);
  equalForEach(sums, await ts.mGet(`sums=${run}`, { LATEST: true }), { sample: last });
  equalForEach(keys, await ts.mGetWithLabels(filter), { labels: all, sample: last });
  equalForEach(keys, await ts.mGetSelectedLabels(filter, names), { labels: some, sample: last });
  const options = { COUNT: 1, AGGREGATION: { type: "AVG", timeBucket: 1000 } };
  const group = { label: "room", REDUCE: "SUM" };
  for (const [name, first] of Object.entries({ mRange: sample(1000, 2), mRevRange: last })) {
    const query = (suffix, ...words) => ts[name + suffix]("-", "+", ...words, options);
    const samples = [first];
    equalForEach(keys, await query("", filter), samples);
    equalForEach(keys, await query("WithLabels", filter), { labels: all, samples });
    // In RESP3, the library returns the aggregators as the selected labels. It does the same with Redis.
    const selected = RESP === 2 ? some : { aggregators: ["avg"] };
    equalForEach(keys, await query("SelectedLabels", names, filter), { labels: selected, samples });
    const total = { samples: [sample(first.timestamp, first.value * keys.length)] };
    includes((await query("GroupBy", filter, group))["room=hall"], total);
    includes((await query("SelectedLabelsGroupBy", names, filter, group))["room=hall"], total);
    const { labels, sources, ...rest } = (await query("WithLabelsGroupBy", filter, group))["room=hall"];
    equal([labels.room, sources.sort(), rest], ["hall", keys, total]);
  }
}

const [port, mode] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const [create, address] = mode === "cluster" ? [createCluster, { rootNodes: [{ url }] }] : [createClient, { url }];
const connect = (options) => create({ ...address, ...options }).connect();
for (const RESP of [2, 3]) {
  // In RESP3, the library allows TS.INFO only with `unstableResp3`.
  const client = await connect({ RESP, unstableResp3: true });
  const binary = await connect({ RESP, commandOptions: { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } } });
  const run = `node${RESP}`;
  const keys = Array.from({ length: 10 }, (_, number) => `{${run}:${number}}`);
  for (const key of keys) {
    await checkBloom(client.bf, binary.bf, `${key}bloom`);
    await checkCuckoo(client.cf, binary.cf, `${key}cuckoo`, RESP);
    await checkCountMin(client.cms, `${key}counts`);
    await checkTopK(client.topK, `${key}top`);
    await checkTDigest(client.tDigest, `${key}digest`);
    await checkSeries(client.ts, key, run, RESP);
  }
  await checkLabels(client.ts, keys, run, RESP);
  for (const key of keys) {
    equal([await client.ts.deleteRule(key, `${key}sums`), await client.ts.del(key, 0, 2000)], ["OK", 3]);
  }
  await Promise.all([client.close(), binary.close()]);
}
