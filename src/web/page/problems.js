// Joins the findings of the check with the problems that the overview shows, so that each problem is listed once.

import { refusalProblems } from "./refusals.js";

/** @param {Overview} overview @param {Problem[]} findings @returns {Problem[]} */
export function listProblems({ state, address, nodes }, findings) {
  const refusals = nodes.flatMap(refusalProblems);
  if (state === "standalone") return [...nodes.flatMap((node) => node.figures?.writeProblem ?? []), ...refusals];
  /** A finding about a silent node has a better remedy. @param {Member} node */
  const hasFinding = (node) =>
    findings.some(
      ({ what }) => what.startsWith(`${node.address} does not answer`) || what.startsWith(`${node.address}: `),
    );
  const silent = nodes.filter((node) => node.error && !hasFinding(node));
  const unreached = {
    what: `${address} cannot reach ${silent.map((node) => node.address).join(", ")}.`,
    remedy: `The figures leave these nodes out. ${silent[0]?.error}`,
  };
  const distinct = new Map(findings.map((one) => [one.what, one])).values();
  const undecided = nodes
    .filter((node) => Number(node.figures?.info.cross_shard_undecided) > 0)
    .map((node) => ({
      what: `${node.address} holds slots for transactions across shards that are undecided.`,
      remedy: "They end when each of their shards has a working primary.",
    }));
  return [...(silent.length ? [unreached] : []), ...distinct, ...undecided, ...refusals];
}
