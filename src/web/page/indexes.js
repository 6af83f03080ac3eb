// The table of indexes. It adds up the primaries, because each shard indexes only its own keys.

import { byId, element, table, update } from "./dom.js";
import { bytes, duration, exact, percent, sum } from "./format.js";

/** Returns the items of each INFO line about an index. @param {Member} node */
const indexesOf = ({ figures }) =>
  Object.entries(figures?.info ?? {})
    .filter(([field]) => /^search_index\d+$/.test(field))
    .map(([, line]) => Object.fromEntries(line.split(",").map((item) => item.split("=", 2))));

/** @param {Member[]} primaries */
export function showIndexes(primaries) {
  /** @type {Map<string, Record<string, string>[]>} */
  const byName = new Map();
  for (const index of primaries.flatMap(indexesOf)) byName.set(index.name, [...(byName.get(index.name) ?? []), index]);
  const rows = [...byName].map(([name, shards]) => {
    /** @param {string} item */
    const all = (item) => shards.map((shard) => Number(shard[item]));
    const [queries, failures] = [sum(all("queries")), sum(all("failures"))];
    return [
      element("code", name),
      exact(sum(all("documents"))),
      bytes(sum(all("memory"))),
      element(failures ? "span.bad" : "span", exact(failures)),
      percent(Math.floor(100 * Math.min(...all("progress")))),
      exact(queries),
      queries ? duration(sum(all("query_usec")) / queries) : "",
    ];
  });
  byId("indexes").hidden = !rows.length;
  update(
    byId("index-table"),
    table(["Name", "Documents", "Memory", "Failures", "Built", "Queries", "Mean time"], rows),
  );
}
