// The view for queries: the fields of an index, the hits of FT.SEARCH page by page, and the plan of FT.EXPLAIN.

import { reasonOf } from "./api.js";
import { splitWords, toBytes, withEscapes } from "./bytes.js";
import { brief, cell, itemsOf, mapOf, numberOf, omittedOf, run, STOPS, textOf } from "./commands.js";
import { button, byId, element, factList, inputById, table, update } from "./dom.js";
import { counted, decimal, exact, percent } from "./format.js";
import { chooseKey } from "./keys/key_list.js";
import { Pager } from "./pager.js";
import { onOpen } from "./views.js";

const PAGE_HITS = 20;
const COLUMNS_MAX = 12;
/** Indexes cover only this database. */
const DB = "0";

/** The names of the indexes, in the order of their options. @type {string[]} */
let names = [];
/** @type {{ name: string, fields: { name: string, type: string }[] } | undefined} */
let index;
/** Changes when the user chooses an index, so that an older reading shows nothing. */
let generation = 0;

/** @param {unknown} error */
const showError = (error) => update(byId("query-note"), element("span.bad", reasonOf(error)));

/** @param {string} id @param {(start: number) => Promise<import("./pager.js").Page<number>>} read */
function showIn(id, read) {
  const pager = new Pager(0, read);
  byId(id).replaceChildren(pager.box);
  pager.reload();
}

/** @param {string} name @param {string} query @param {string[]} columns @param {Word[]} options @param {number} start */
async function readHits(name, query, columns, options, start) {
  const returned = columns.length ? ["RETURN", columns.length, ...columns] : ["NOCONTENT"];
  const reply = await run(
    DB,
    "FT.SEARCH",
    name,
    query,
    "WITHSCORES",
    ...returned,
    "LIMIT",
    start,
    PAGE_HITS,
    ...options,
  );
  const [[total, ...parts], rows] = [itemsOf(reply), /** @type {import("./dom.js").Child[][]} */ ([])];
  while (parts.length) {
    const [key, score, fields] = parts.splice(0, columns.length ? 3 : 2);
    const link = typeof key === "string" ? button("button.link.key", brief(key), () => chooseKey(DB, key)) : cell(key);
    const values = mapOf(fields);
    rows.push([link, decimal(numberOf(score)), ...columns.map((column) => cell(values.get(column)))]);
  }
  const [count, end] = [numberOf(total), start + rows.length];
  const heads = ["Key", "Score", ...columns.map((column) => brief(column))];
  return {
    content: [rows.length ? table(heads, rows) : "", omittedOf(reply) ? element("p.warn", STOPS.size) : ""],
    label: rows.length ? `${exact(start + 1)} to ${exact(end)} of ${counted(count, "hit")}` : "No document matches.",
    next: rows.length && end < count ? end : undefined,
  };
}

function search() {
  if (!index) return;
  const [{ name, fields }, query] = [index, toBytes(inputById("query-text").value.trim() || "*")];
  const parameters = splitWords(inputById("query-parameters").value);
  const options = [...(parameters.length ? ["PARAMS", parameters.length, ...parameters] : []), "DIALECT", 2];
  // A search for near vectors adds the distance as a field.
  const [, vector, alias] = /KNN\s+\S+\s+@(\w+)(?:[^\]]*\sAS\s+(\w+))?/i.exec(query) ?? [];
  const distance = vector ? [alias ?? `__${vector}_score`] : [];
  const readable = fields.filter((field) => field.type !== "VECTOR").map((field) => field.name);
  const [position, direction] = inputById("query-order").value.split(" ");
  const order = direction ? [fields[Number(position)].name, direction] : distance;
  const sorted = order.length ? ["SORTBY", ...order, ...options] : options;
  update(byId("query-note"));
  showIn("query-hits", (start) =>
    readHits(name, query, [...distance, ...readable].slice(0, COLUMNS_MAX), sorted, start),
  );
  showIn("query-plan", async () => {
    const plan = textOf(await run(DB, "FT.EXPLAIN", name, query, ...options));
    return { content: [element("pre.value", withEscapes(plan.trimEnd(), "\n\\"))] };
  });
}

async function openIndex() {
  const [own, name] = [++generation, names[Number(inputById("query-index").value)]];
  index = undefined;
  const info = mapOf(await run(DB, "FT.INFO", name));
  if (own !== generation) return;
  // Each field begins with the pairs `identifier`, `attribute` and `type`.
  const fields = itemsOf(info.get("attributes")).map((field) => {
    const [, source, , fieldName, , type, ...options] = itemsOf(field);
    return { name: textOf(fieldName), type: textOf(type), source, options };
  });
  index = { name, fields };
  const rows = fields.map((field) => [
    cell(field.name),
    field.type,
    cell(field.source),
    element("code.muted", field.options.map((option) => brief(option)).join(" ")),
  ]);
  const definition = mapOf(info.get("index_definition"));
  const facts = factList({
    Documents: exact(numberOf(info.get("num_docs"))),
    Type: brief(definition.get("key_type")),
    Prefixes: brief(definition.get("prefixes")),
    Built: percent(Math.floor(100 * numberOf(info.get("percent_indexed")))),
  });
  update(byId("query-fields"), facts, table(["Field", "Type", "Source", "Options"], rows));
  const orders = fields.flatMap(({ name, type }, at) =>
    Object.entries(["TEXT", "TAG", "NUMERIC"].includes(type) ? { ASC: "rising", DESC: "falling" } : {}).map(
      ([direction, label]) => new Option(`${brief(name, 40)}, ${label}`, `${at} ${direction}`),
    ),
  );
  update(byId("query-order"), new Option("Best first", ""), ...orders);
  search();
}

async function listIndexes() {
  const before = index?.name;
  names = itemsOf(await run(DB, "FT._LIST"))
    .map(textOf)
    .sort();
  byId("query-index").replaceChildren(
    ...names.map((name, at) => new Option(brief(name, 60), String(at), false, name === before)),
  );
  [byId("query-form").hidden, byId("query-results").hidden] = [!names.length, !names.length];
  update(byId("query-note"), names.length ? "" : "There is no index. Create one in the console, with FT.CREATE.");
  if (names.length && (before === undefined || !names.includes(before))) await openIndex();
}

byId("query-index").onchange = () => {
  inputById("query-text").value = inputById("query-order").value = "";
  openIndex().catch(showError);
};
byId("query-order").onchange = () => openIndex().catch(showError);
byId("query-form").onsubmit = (event) => {
  event.preventDefault();
  openIndex().catch(showError);
};
onOpen("query", () => listIndexes().catch(showError));
