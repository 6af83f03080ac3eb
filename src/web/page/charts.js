// Computes throughput, latency, memory and hit rate from two overviews.

import { byId } from "./dom.js";
import { bytes, count, duration, percent, sum } from "./format.js";
import { LineChart } from "./line_chart.js";

const charts = {
  throughput: new LineChart("Commands / s", count),
  latency: new LineChart("Run time, p99", duration),
  memory: new LineChart("Memory", bytes),
  hits: new LineChart("Hit rate", percent, 100),
};
byId("charts").append(...Object.values(charts).map((chart) => chart.card));

/** @type {Map<string, Figures | undefined>} */
let previous = new Map();

/** @param {Overview} overview */
export function showCharts({ state, nodes, boundsUs }) {
  // A replica repeats the writes and the data of its primary, so they would count twice.
  const counting = nodes.filter((node) => node.role === "primary" || state === "standalone");
  const changes = counting.flatMap(({ id, figures }) => {
    const before = previous.get(id);
    if (!figures || !before) return [];
    /** @param {string} field */
    const growth = (field) => Number(figures.info[field]) - Number(before.info[field]);
    const rate = (1e6 * growth("total_commands_processed")) / growth("server_time_usec");
    const latency = figures.latency.map((calls, at) => calls - before.latency[at]);
    // A restart or CONFIG RESETSTAT sets the counters back.
    return rate >= 0 ? [{ rate, latency, hits: growth("keyspace_hits"), misses: growth("keyspace_misses") }] : [];
  });
  previous = new Map(nodes.map((node) => [node.id, node.figures]));
  /** @param {number} bucket */
  const calls = (bucket) => sum(changes.map((change) => change.latency[bucket]));
  const allCalls = calls(boundsUs.length);
  const p99 = boundsUs.find((_, at) => calls(at) >= 0.99 * allCalls) ?? Math.max(...boundsUs);
  const hits = sum(changes.map((change) => change.hits));
  charts.throughput.add(changes.length ? sum(changes.map((change) => change.rate)) : NaN);
  charts.latency.add(allCalls > 0 ? p99 : NaN);
  charts.memory.add(sum(counting.map((node) => Number(node.figures?.info.used_memory ?? 0))));
  charts.hits.add((100 * hits) / (hits + sum(changes.map((change) => change.misses))));
}

/** Leaves a gap in the lines. */
export function interruptCharts() {
  for (const chart of Object.values(charts)) chart.add(NaN);
}
