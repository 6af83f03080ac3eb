// The JSON functions of node-redis.
import assert from "node:assert/strict";
import { createClient, createCluster } from "redis";

const [port, mode] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const client = mode === "cluster" ? createCluster({ rootNodes: [{ url }] }) : createClient({ url });
await client.connect();
const { json } = client;
for (let number = 0; number < 10; number++) {
  const key = `{node${number}}`;
  assert.equal(await json.set(key, "$", { name: "Zoë", visits: 1, tags: ["a"], new: true, more: { x: 0.1 } }), "OK");
  assert.equal(await json.set(key, "$.name", "other", { condition: "NX" }), null);
  assert.deepEqual(await json.numIncrBy(key, "$.visits", 2), [3]);
  assert.deepEqual(await json.arrAppend(key, "$.tags", "b", "c"), [3]);
  assert.deepEqual(await json.arrIndex(key, "$.tags", "b"), [1]);
  assert.deepEqual(await json.arrPop(key, { path: "$.tags" }), ["c"]);
  assert.deepEqual(await json.strAppend(key, "!", { path: "$.name" }), [5]);
  assert.deepEqual(await json.toggle(key, "$.new"), [0]);
  assert.deepEqual(await json.objKeys(key, { path: "$.more" }), [["x"]]);
  assert.deepEqual(await json.type(key, { path: "$.more.x" }), ["number"]);
  assert.equal(await json.merge(key, "$", { more: null }), "OK");
  assert.deepEqual(await json.get(key), { name: "Zoë!", visits: 3, tags: ["a", "b"], new: false });
  assert.equal(await json.mSet([{ key: `${key}2`, path: "$", value: { visits: 5 } }]), "OK");
  assert.deepEqual(await json.mGet([key, `${key}2`, `${key}3`], "$.visits"), [[3], [5], null]);
  assert.equal(await json.del(key), 1);
}
await client.close();
