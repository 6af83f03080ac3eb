// The commands that read and change one page of each type of collection.

import {
  brief,
  cell,
  checked,
  itemsOf,
  numberOf,
  omittedOf,
  pairsOf,
  runAll,
  TEXT_BYTES_MAX,
  textOf,
  tryAll,
} from "../commands.js";
import { element } from "../dom.js";
import { bytes, timeLeft } from "../format.js";
import { checkUnchanged, outdated } from "./open_key.js";

/** @typedef {(key: import("./open_key.js").OpenKey) => import("./element_table.js").Collection} Describe */

const ARRAY_INDEX_MAX = "18446744073709551614";
/** The server reads 10,000 values of a reply, so a page has fewer vectors if they are long. */
const VECTOR_NUMBERS_MAX = 8000;
const ENTRY_FIELDS_MAX = 20;

/** Reads one step of HSCAN or SSCAN. @param {Reply} reply */
function scanStep(reply) {
  const [cursor, found] = itemsOf(reply);
  return { names: itemsOf(found), next: cursor === "0" ? undefined : textOf(cursor), omitted: omittedOf(found) };
}

/** Returns the rank after a page, if it has an element. @param {number} end @param {number} length */
const nextRank = (end, length) => (end < length ? String(end) : undefined);

/** @type {Describe} */
export const hash = (key) => ({
  noun: "field",
  heads: ["Field", "Value", "Expires"],
  first: "0",
  async read(cursor, count) {
    const { names, next, omitted } = scanStep(await key.run("HSCAN", cursor, "COUNT", count, "NOVALUES"));
    const fields = names.filter((name) => typeof name === "string");
    // The lengths come first, so that the node never copies a huge value.
    const [expiries, lengths] = await Promise.all([
      tryAll(key.db, fields.length ? [["HPTTL", key.name, "FIELDS", fields.length, ...fields]] : []),
      runAll(
        key.db,
        fields.map((field) => ["HSTRLEN", key.name, field]),
      ),
    ]);
    const short = fields.filter((_, at) => numberOf(lengths[at]) <= TEXT_BYTES_MAX);
    const values = short.length ? itemsOf(await key.run("HMGET", ...short)) : [];
    const rows = names.map((name) => {
      const [field, at] = [textOf(name), fields.indexOf(textOf(name))];
      const [value, leftMs] = [values[short.indexOf(field)], numberOf(itemsOf(expiries[0])[at])];
      /** HSET would remove the expiry of the field, and bring back a field that has expired. @param {string} text */
      const write = async (text) => {
        if (!numberOf(await key.run("HSETEX", "FXX", "KEEPTTL", "FIELDS", 1, field, text))) throw outdated("value");
      };
      const size = at < 0 ? "" : `${bytes(numberOf(lengths[at]))}, too long to show`;
      return {
        name,
        cells: [value === undefined ? element("span.muted", size) : cell(value), leftMs >= 0 ? timeLeft(leftMs) : ""],
        change: { label: "Value", value, read: () => key.run("HGET", field), write },
        remove: () => key.run("HDEL", field),
      };
    });
    return { rows, next, omitted };
  },
  add: {
    fields: { Field: "", Value: "" },
    async apply(values) {
      if (!numberOf(await key.run("HSETNX", ...values))) throw new Error("The hash has this field already.");
    },
  },
});

/**
 * No command removes an element by its index. So the element first gets a value that no other element has.
 * @param {import("./open_key.js").OpenKey} key
 * @param {number} index
 * @param {Reply} value
 */
async function removeFromList({ db, name }, index, value) {
  /** @param {Word[][]} commands */
  const transact = async (...commands) =>
    itemsOf((await runAll(db, [["MULTI"], ...commands, ["EXEC"]])).at(-1)).map(checked);
  // Other clients can shift the elements. The read also fails if the user may not use MULTI, and LSET would run alone.
  checkUnchanged((await transact(["LINDEX", name, index]))[0], value);
  const mark = `deleted-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
  await transact(["LSET", name, index, mark], ["LREM", name, 1, mark]);
}

/** @type {Describe} */
export const list = (key) => ({
  noun: "element",
  heads: ["Index", "Value"],
  first: "0",
  async read(place, count) {
    const start = Number(place);
    const rows = itemsOf(await key.run("LRANGE", start, start + count - 1)).map((value, at) => {
      const index = start + at;
      return {
        name: String(index),
        cells: [cell(value)],
        change: {
          label: "Value",
          value,
          read: () => key.run("LINDEX", index),
          write: (/** @type {string} */ text) => key.run("LSET", index, text),
        },
        remove: () => removeFromList(key, index, value),
      };
    });
    return { rows, next: nextRank(start + rows.length, key.length) };
  },
  add: { fields: { "Value, for the end of the list": "" }, apply: (values) => key.run("RPUSH", ...values) },
});

/** @type {Describe} */
export const set = (key) => ({
  noun: "member",
  heads: ["Member"],
  first: "0",
  async read(cursor, count) {
    const { names, next, omitted } = scanStep(await key.run("SSCAN", cursor, "COUNT", count));
    return {
      rows: names.map((name) => ({ name, cells: [], remove: (member) => key.run("SREM", member) })),
      next,
      omitted,
    };
  },
  add: { fields: { Member: "" }, apply: (values) => key.run("SADD", ...values) },
});

/** @type {Describe} */
export const sortedSet = (key) => ({
  noun: "member",
  heads: ["Member", "Score"],
  first: "0",
  async read(place, count) {
    const start = Number(place);
    const reply = await key.run("ZRANGE", start, start + count - 1, "WITHSCORES");
    // The score of a huge member does not arrive.
    const rows = pairsOf([...itemsOf(reply), null]).map(([name, score]) => ({
      name,
      cells: [brief(score)],
      change: {
        label: "Score",
        value: score,
        read: () => key.run("ZSCORE", textOf(name)),
        write: (/** @type {string} */ text) => key.run("ZADD", "XX", text.trim(), textOf(name)),
      },
      remove: () => key.run("ZREM", textOf(name)),
    }));
    return { rows, next: nextRank(start + rows.length, key.length) };
  },
  add: {
    fields: { Member: "", Score: "0" },
    async apply([member, score]) {
      if (!numberOf(await key.run("ZADD", "NX", score.trim(), member)))
        throw new Error("The set has this member already.");
    },
  },
});

/** @type {Describe} */
export const stream = (key) => ({
  noun: "entry",
  heads: ["Id, newest first", "Fields"],
  first: "+",
  canBeEmpty: true,
  async read(end, count) {
    const reply = await key.run("XREVRANGE", end, "-", "COUNT", count);
    const entries = itemsOf(reply).filter((entry) => itemsOf(entry).length);
    const rows = entries.map(itemsOf).map(([name, fields]) => {
      const lines = pairsOf(fields).map(([field, value]) => element("code", `${brief(field)}: ${brief(value)}`));
      const more = lines.length > ENTRY_FIELDS_MAX || omittedOf(fields) ? ["…"] : [];
      const cells = [element("div", ...lines.slice(0, ENTRY_FIELDS_MAX), ...more)];
      return { name, cells, remove: () => key.run("XDEL", textOf(name)) };
    });
    const hasMore = rows.length < key.length && rows.length + omittedOf(reply) >= count;
    return { rows, next: hasMore ? `(${textOf(rows.at(-1)?.name)}` : undefined };
  },
  add: { fields: { Field: "", Value: "" }, apply: (values) => key.run("XADD", "*", ...values) },
});

/** @type {Describe} */
export const array = (key) => ({
  noun: "element",
  heads: ["Index", "Value"],
  first: "0",
  async read(start, count) {
    const reply = await key.run("ARSCAN", start, ARRAY_INDEX_MAX, "LIMIT", count);
    const rows = itemsOf(reply).map((pair) => {
      const [name, value] = [textOf(itemsOf(pair)[0]), itemsOf(pair)[1]];
      const read = () => key.run("ARGET", name);
      return {
        name,
        cells: [cell(value)],
        change: { label: "Value", value, read, write: (/** @type {string} */ text) => key.run("ARSET", name, text) },
        async remove() {
          checkUnchanged(await read(), value);
          await key.run("ARDEL", name);
        },
      };
    });
    const hasMore = rows.length < key.length && rows.length + omittedOf(reply) >= count;
    return { rows, next: hasMore ? String(BigInt(rows[rows.length - 1].name) + 1n) : undefined };
  },
  add: {
    fields: { Index: "", Value: "" },
    async apply([index, value]) {
      if ((await key.run("ARGET", index.trim())) !== null) throw new Error("The array has this index already.");
      await key.run("ARSET", index.trim(), value);
    },
  },
});

/** @type {Describe} */
export const vectorSet = (key) => ({
  noun: "element",
  heads: ["Element", "Vector", "Attributes"],
  first: "-",
  async read(start, rowsMax) {
    const count = Math.min(rowsMax, Math.ceil(VECTOR_NUMBERS_MAX / (numberOf(await key.run("VDIM")) + 1)));
    const names = itemsOf(await key.run("VRANGE", start, "+", count));
    /** @param {string} command */
    const each = (command) =>
      runAll(
        key.db,
        names.map((name) => [command, key.name, textOf(name)]),
      );
    const [vectors, attributes] = await Promise.all([each("VEMB"), each("VGETATTR")]);
    const rows = names.map((name, at) => {
      const numbers = itemsOf(vectors[at]).map((number) => Number(numberOf(number).toPrecision(3)));
      return {
        name,
        cells: [
          element("code", numbers.slice(0, 6).join(", ") + (numbers.length > 6 ? ", …" : "")),
          cell(attributes[at]),
        ],
        change: {
          label: "Attributes, as JSON",
          value: attributes[at] === null ? "" : attributes[at],
          read: async () => (await key.run("VGETATTR", textOf(name))) ?? "",
          async write(/** @type {string} */ text) {
            if (!numberOf(await key.run("VSETATTR", textOf(name), text))) throw outdated("value");
          },
        },
        remove: () => key.run("VREM", textOf(name)),
      };
    });
    return { rows, next: rows.length === count && count < key.length ? `(${textOf(names.at(-1))}` : undefined };
  },
});
