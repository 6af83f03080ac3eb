// The list of keys. It scans all primaries step by step, until a page is full or the scan has ended.

import { reasonOf, request, sleep } from "../api.js";
import { toPattern } from "../bytes.js";
import { brief, cell, textOf } from "../commands.js";
import { button, byId, element, inputById, table, update } from "../dom.js";
import { count, counted, exact } from "../format.js";
import { onOpen } from "../views.js";
import { describe, openKey } from "./key_panel.js";
import { TYPES } from "./types.js";

const PAGE_KEYS = 100;
/** A long scan leaves the nodes some time between its steps. */
const SCAN_PAUSE_MS = 50;

class Search {
  input = {
    db: inputById("key-db").value || "0",
    pattern: toPattern(inputById("key-pattern").value || "*"),
    type: inputById("key-type").value,
  };
  /** @type {FoundKey[]} */
  keys = [];
  /** SCAN can return a key twice. @type {Set<string>} */
  names = new Set();
  /** Null before the first step. @type {Record<string, string> | null} */
  cursors = null;
  /** @type {Set<string>} */
  errors = new Set();
  visited = 0;
  /** The place of the first shown key. */
  start = 0;
  isRunning = false;
  isStopped = false;

  hasEnded() {
    return this.cursors !== null && !Object.keys(this.cursors).length;
  }

  needsKeys() {
    return !this.hasEnded() && this.keys.length < this.start + PAGE_KEYS;
  }

  async step() {
    const { keys, cursors, visited, errors } = await request("keys", { ...this.input, cursors: this.cursors });
    const names = new Map(keys.map((key) => [textOf(key.name), key]));
    for (const name of [...names.keys()].sort(new Intl.Collator("en", { numeric: true }).compare)) {
      if (!this.names.has(name)) this.keys.push(/** @type {FoundKey} */ (names.get(name)));
      this.names.add(name);
    }
    for (const error of errors) this.errors.add(`The list can lack keys. ${error}`);
    [this.cursors, this.visited] = [cursors, this.visited + visited];
  }
}

/** @type {Search | undefined} */
let search;
/** @type {{ db: string, name: string } | undefined} */
let chosen;

/** @param {string} db @param {string} name */
export function chooseKey(db, name) {
  chosen = { db, name };
  location.hash = "keys";
  openKey(db, name, (facts) => {
    const listed = search?.input.db === db && search.keys.find((key) => key.name === name);
    if (listed) listed.facts = facts;
    show();
  });
  show();
  byId("key").scrollIntoView({ block: "nearest" });
}

/** @param {string} db @param {FoundKey} key */
function row(db, { name, facts }) {
  if (typeof name !== "string") return [cell(name), "name too long", "", ""];
  const link = button("button.link.key", brief(name), () => chooseKey(db, name));
  link.classList.toggle("chosen", chosen?.db === db && chosen.name === name);
  return [link, ...Object.values(describe(facts))];
}

/** @param {Search} own */
function statusOf(own) {
  const end = Math.min(own.start + PAGE_KEYS, own.keys.length);
  if (own.needsKeys()) return `Found ${counted(own.keys.length, "key")} among about ${count(own.visited)}`;
  if (!own.keys.length) return own.errors.size ? "" : "No key matches.";
  if (end <= own.start) return "No further key matches.";
  return `Keys ${exact(own.start + 1)} to ${exact(end)}${own.hasEnded() ? ` of ${exact(own.keys.length)}` : ""}`;
}

function show() {
  if (!search) return;
  const { input, keys, start, errors, isRunning, isStopped } = search;
  const rows = keys.slice(start, start + PAGE_KEYS).map((key) => row(input.db, key));
  update(byId("key-errors"), ...[...errors].map((error) => element("p.bad", error)));
  update(byId("key-rows"), ...(rows.length ? [table(["Key", "Type", "Expires", "Memory"], rows)] : []));
  update(byId("key-status"), statusOf(search));
  update(byId("key-stop"), isRunning && !isStopped ? "Stop" : "Continue");
  byId("key-stop").hidden = !search.needsKeys();
  inputById("key-previous").disabled = start === 0;
  inputById("key-next").disabled = search.needsKeys() || (search.hasEnded() && keys.length <= start + PAGE_KEYS);
}

/** Scans until the shown page is full. @param {Search} own */
async function fill(own) {
  own.isStopped = false;
  if (own.isRunning) return show();
  own.isRunning = true;
  try {
    for (let steps = 0; own === search && own.needsKeys() && !own.isStopped; steps++) {
      show();
      if (steps) await sleep(SCAN_PAUSE_MS);
      await own.step();
    }
  } catch (error) {
    own.errors.add(reasonOf(error));
  }
  own.isRunning = false;
  show();
}

function startSearch() {
  search = new Search();
  fill(search);
}

/** @param {number} distance */
function turn(distance) {
  if (!search) return;
  search.start += distance;
  byId("key-rows").scrollTop = 0;
  fill(search);
}

byId("key-type").append(...Object.entries(TYPES).map(([name, { label }]) => new Option(label, name)));
byId("key-type").onchange = startSearch;
byId("key-form").onsubmit = (event) => {
  event.preventDefault();
  startSearch();
};
byId("key-previous").onclick = () => turn(-PAGE_KEYS);
byId("key-next").onclick = () => turn(PAGE_KEYS);
byId("key-stop").onclick = () => {
  if (!search?.isRunning || search.isStopped) return turn(0);
  search.isStopped = true;
  show();
};
onOpen("keys", () => {
  if (!search || search.errors.size) startSearch();
});
