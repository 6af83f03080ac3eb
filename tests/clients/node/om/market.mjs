// A directory of market stalls on redis-om for Node. It runs once with hashes and once with JSON documents.
import assert from "node:assert/strict";
import { setTimeout as pause } from "node:timers/promises";
import { createClient, createCluster } from "redis";
import { EntityId, Repository, Schema } from "redis-om";

const TIMEOUT_MS = 30_000;
const LISBON = { longitude: -9.14, latitude: 38.72 };
const SINTRA = { longitude: -9.38, latitude: 38.8 };
const PORTO = { longitude: -8.61, latitude: 41.15 };
const FIELDS = {
  name: { type: "string" },
  code: { type: "string", caseSensitive: true },
  offer: { type: "text", sortable: true },
  rent: { type: "number", sortable: true },
  open: { type: "boolean" },
  goods: { type: "string[]" },
  since: { type: "date", sortable: true },
  place: { type: "point" },
};
const STALLS = Object.fromEntries(
  [
    ["bread", "Zoë's Oven", "a-1", "Fresh bread and baked apples", 120, true, ["bread", "fruit"], "2019-05-01", LISBON],
    ["fish", "Blue Net", "A-1", "Smoked fish, fresh every day", 310.5, false, ["sea food"], "2008-11-20", PORTO],
    ["fruit", "Hill Farm", "b-2", "Apples that are fresh", 85, true, ["fruit", "jam"], "2023-02-14", SINTRA],
    ["tools", "Nuts & Bolts", "c-3", "Used tools for baking", 0, false, ["second-hand"], "2015-08-03", LISBON],
  ].map(([id, name, code, offer, rent, open, goods, since, place]) => [
    id,
    { name, code, offer, rent, open, goods, since: new Date(since), place },
  ]),
);

const [port, mode] = process.argv.slice(2);
const url = `redis://127.0.0.1:${port}`;
const client = mode === "cluster" ? createCluster({ rootNodes: [{ url }] }) : createClient({ url });

const ids = (entities) => entities.map((entity) => entity[EntityId]);
// Leaves out the symbols that redis-om adds to an entity.
const values = (entity) => Object.fromEntries(Object.entries(entity));

// Checks the ids of the hits in any order, and their count.
async function finds(search, wanted) {
  assert.deepEqual(ids(await search.return.all()).sort(), wanted);
  assert.equal(await search.return.count(), wanted.length);
}

async function waitUntil(what, condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timeout: ${what}`);
    await pause(50);
  }
}

// Creates the index twice, as two starts of an application do. The second call finds the index and keeps it.
async function openRepository(name, fields, dataStructure) {
  const schema = new Schema(name, fields, { dataStructure });
  const repository = new Repository(schema, client);
  await repository.createIndex();
  await repository.createIndex();
  await waitUntil("the index is ready", async () => {
    const command = ["FT.INFO", schema.indexName];
    const info = await (mode === "cluster"
      ? client.sendCommand(undefined, false, command)
      : client.sendCommand(command));
    return Number(info[info.indexOf("indexing") + 1]) === 0;
  });
  return repository;
}

async function searchStalls(stalls) {
  const where = (field) => stalls.search().where(field);
  assert.deepEqual(values(await stalls.fetch("bread")), STALLS.bread);
  assert.deepEqual(values(await where("name").equals("Blue Net").return.first()), STALLS.fish);
  await finds(stalls.search(), ["bread", "fish", "fruit", "tools"]);

  await finds(where("name").equals("zoë's oven"), ["bread"]);
  await finds(where("name").equals("Nuts & Bolts"), ["tools"]);
  await finds(where("name").equals("Blue"), []);
  await finds(where("name").not.equals("Hill Farm"), ["bread", "fish", "tools"]);
  await finds(where("code").equals("A-1"), ["fish"]);
  await finds(where("goods").contains("fruit"), ["bread", "fruit"]);
  await finds(where("goods").containsOneOf("sea food", "second-hand"), ["fish", "tools"]);
  await finds(where("open").is.true(), ["bread", "fruit"]);
  await finds(where("open").is.false(), ["fish", "tools"]);

  await finds(where("rent").equals(310.5), ["fish"]);
  await finds(where("rent").greaterThan(85), ["bread", "fish"]);
  await finds(where("rent").lessThanOrEqualTo(85), ["fruit", "tools"]);
  await finds(where("rent").not.between(85, 120), ["fish", "tools"]);
  await finds(where("since").before(new Date("2015-08-03")), ["fish"]);
  await finds(where("since").onOrAfter(new Date("2019-05-01")), ["bread", "fruit"]);
  const around = (radiusKm) => (circle) => circle.origin(LISBON).radius(radiusKm).kilometers;
  await finds(where("place").inRadius(around(5)), ["bread", "tools"]);
  await finds(where("place").not.inRadius(around(50)), ["fish"]);

  await finds(where("offer").matches("bake"), ["bread", "tools"]);
  await finds(where("offer").matches("fresh apple"), ["bread", "fruit"]);
  await finds(where("offer").matches("smo*"), ["fish"]);
  await finds(where("offer").matches("braad", { fuzzyMatching: true }), ["bread"]);
  await finds(where("offer").matchesExactly("fresh bread"), ["bread"]);
  await finds(where("offer").not.matches("fresh"), ["tools"]);

  await finds(where("open").is.true().and("rent").lessThan(100).or("goods").contains("sea food"), ["fish", "fruit"]);
  const cheapOrOpen = (search) => search.where("rent").equals(0).or("open").is.true();
  await finds(where("place").inRadius(around(5)).and(cheapOrOpen), ["bread", "tools"]);
  await finds(stalls.searchRaw("@goods:{fruit} -@rent:[100 +inf]"), ["fruit"]);

  assert.deepEqual(await stalls.search().sortAscending("rent").return.allIds(), ["tools", "fruit", "bread", "fish"]);
  assert.deepEqual(ids(await stalls.search().sortDescending("since").return.page(1, 2)), ["bread", "tools"]);
  assert.deepEqual(await stalls.search().sortAscending("offer").return.allIds(), ["fruit", "bread", "fish", "tools"]);
  assert.equal(await stalls.search().return.minId("since"), "fish");
  assert.equal((await where("open").is.true().return.max("rent")).name, "Zoë's Oven");
}

async function changeStalls(stalls) {
  const where = (field) => stalls.search().where(field);
  await stalls.save({ ...(await stalls.fetch("fruit")), rent: 90, goods: ["honey"], offer: null });
  await finds(where("rent").equals(85), []);
  await finds(where("rent").equals(90).and("goods").contains("honey"), ["fruit"]);
  await finds(where("offer").matches("apples"), ["bread"]);
  await stalls.remove("fish");
  assert.equal((await stalls.fetch("fish")).name, undefined);
  await stalls.expire("tools", 1);
  await waitUntil("the stall expires", async () => (await stalls.fetch("tools")).name === undefined);
  await finds(stalls.search(), ["bread", "fruit"]);
}

async function readPages(stalls) {
  const all = Array.from({ length: 55 }, (_, number) => `new${number}`);
  await Promise.all(all.map((id, number) => stalls.save(id, { rent: 1000 + number })));
  const search = stalls.search().where("rent").greaterThanOrEqualTo(1000).sortAscending("rent");
  assert.equal(await search.return.count(), 55);
  assert.deepEqual(ids(await search.return.all({ pageSize: 10 })), all);
  assert.deepEqual(await search.return.pageOfIds(53, 10), ["new53", "new54"]);
  assert.deepEqual(await search.return.page(55, 10), []);
  // With several ids, `remove` sends one UNLINK. In a cluster, its keys would need the same slot.
  await (mode === "cluster" ? Promise.all(all.map((id) => stalls.remove(id))) : stalls.remove(all));
  await finds(search, []);
}

async function runMarket(dataStructure) {
  const name = `stall${dataStructure}`;
  const first = await openRepository(name, FIELDS, dataStructure);
  for (const [id, stall] of Object.entries(STALLS)) await first.save(id, stall);
  await searchStalls(first);

  // The next version of the application has one more field. So redis-om replaces the index while the keys exist.
  const stalls = await openRepository(name, { ...FIELDS, stars: { type: "number" } }, dataStructure);
  await searchStalls(stalls);
  await stalls.save("bread", { ...STALLS.bread, stars: 5 });
  await finds(stalls.search().where("stars").equals(5), ["bread"]);
  await changeStalls(stalls);
  await readPages(stalls);

  await stalls.dropIndex();
  await assert.rejects(stalls.search().return.count(), /no such index|unknown index name|index not found/i);
  assert.equal((await stalls.fetch("bread")).stars, 5);
}

// Only JSON documents can have embedded objects and arrays of numbers.
async function runOrders() {
  const fields = {
    city: { type: "string", path: "$.buyer.address.city" },
    age: { type: "number", path: "$.buyer.age", sortable: true },
    items: { type: "string[]", path: "$.lines[*].item" },
    days: { type: "number[]" },
  };
  const orders = await openRepository("order", fields, "JSON");
  const where = (field) => orders.search().where(field);
  const order = (city, age, items, days) => ({
    buyer: { age, address: { city } },
    lines: items.map((item) => ({ item, amount: 2 })),
    days,
  });
  await orders.save("a", order("Vila Real", 52, ["jam", "bread"], [1, 15]));
  await orders.save("b", order("Faro", 27, ["bread"], [8]));
  await orders.save("c", order("Faro", 33, ["fish", "jam"], [2, 28]));
  await finds(where("city").equals("Faro"), ["b", "c"]);
  await finds(where("items").contains("jam").and("age").greaterThan(40), ["a"]);
  await finds(where("days").between(5, 20), ["a", "b"]);
  assert.deepEqual(values(await orders.search().return.min("age")), order("Faro", 27, ["bread"], [8]));
  await orders.save("b", order("Vila Real", 27, ["jam"], []));
  await finds(where("city").equals("Vila Real").and("items").contains("jam"), ["a", "b"]);
  await finds(where("days").between(5, 20), ["a"]);
}

await client.connect();
await runMarket("HASH");
await runMarket("JSON");
await runOrders();
await client.quit();
