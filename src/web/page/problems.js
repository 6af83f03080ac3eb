// Joins the findings of the check with the nodes that the overview has not reached, so that each problem is listed once.

/** @param {Overview} overview @param {Problem[]} findings @returns {Problem[]} */
export function listProblems({ state, address, nodes }, findings) {
  if (state === "standalone") return nodes.flatMap((node) => node.figures?.writeProblem ?? []);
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
  return [...(silent.length ? [unreached] : []), ...new Map(findings.map((one) => [one.what, one])).values()];
}
