// Reads the overview again and again, and passes it to the parts of the page. A hidden page sends nothing.

import { planFailover } from "./actions.js";
import { LoginNeeded, reasonOf, request, setLogin, sleep } from "./api.js";
import { interruptCharts, needsHistory, showCharts } from "./charts.js";
import { showConsoleNodes } from "./console/console.js";
import { inspect, showDetails } from "./details.js";
import { byId, element, inputById, update } from "./dom.js";
import { counted, sum } from "./format.js";
import { showIndexes } from "./indexes.js";
import { listProblems } from "./problems.js";
import "./query.js";
import { faultOf, groupShards, showShards, versionOf } from "./shards.js";
import { showSlots } from "./slots.js";
import { onOpen, openView } from "./views.js";

const PERIOD_MS_MIN = 2000;
/** The server connects to each node, so a larger cluster is read less often. */
const PERIOD_MS_PER_NODE = location.protocol === "https:" ? 600 : 120;
/** The check is more work than an overview. It also runs when the state of a node changes. */
const PERIODS_PER_CHECK = 10;

const login = /** @type {HTMLDialogElement} */ (byId("login"));
/** @type {Overview | undefined} */
let overview;
/** @type {Problem[]} */
let findings = [];
let lastCheck = { states: "", dueMs: 0 };
let needsLogin = false;

const periodMs = () => Math.max(PERIOD_MS_MIN, PERIOD_MS_PER_NODE * (overview?.nodes.length ?? 0));

/** @param {"good" | "warn" | "bad"} level @param {string} text */
function showState(level, text) {
  byId("state").className = `badge ${level}`;
  update(byId("state"), text);
  document.title = `${text} · Cairn`;
}

function show() {
  if (!overview) return;
  const { state, address, nodes } = overview;
  const [shards, isCluster] = [groupShards(nodes), state !== "standalone"];
  const problems = listProblems(overview, findings);
  if (state === "fail") showState("bad", "Cluster down");
  else if (problems.length || nodes.some(faultOf)) showState("warn", "Needs attention");
  else showState("good", "Healthy");
  const keys = counted(sum(shards.map(({ primary }) => primary.figures?.keys ?? 0)), "key");
  update(
    byId("summary"),
    isCluster ? `${counted(nodes.length, "node")} · ${keys} · seen from ${address}` : `${address} · ${keys}`,
  );
  update(byId("version"), [...new Set(nodes.flatMap((node) => versionOf(node) || []))].join(", "));
  update(
    byId("problem-list"),
    ...problems.map(({ what, remedy }) => element("li", what, element("div.muted", element("code", remedy)))),
  );
  update(byId("shards-title"), isCluster ? "Shards" : "Server");
  [byId("problems").hidden, byId("figures").hidden] = [!problems.length, false];
  document.body.classList.toggle("standalone", !isCluster);
  showShards(shards, isCluster, { inspect, failOver: planFailover });
  if (isCluster && !byId("overview-view").hidden) showSlots(shards);
  showIndexes(shards.map(({ primary }) => primary));
  showDetails(nodes);
  showConsoleNodes(isCluster ? nodes : []);
}

/** @param {Overview} current */
async function checkIfDue({ state, nodes }) {
  const states = JSON.stringify([state, nodes.map((node) => [node.id, node.primary, faultOf(node)])]);
  if (state === "standalone" || (states === lastCheck.states && Date.now() < lastCheck.dueMs)) return;
  lastCheck = { states, dueMs: Date.now() + PERIODS_PER_CHECK * periodMs() };
  findings = await request("check", {}).then(
    (found) => found.problems,
    (error) => [{ what: "The cluster was not checked.", remedy: reasonOf(error) }],
  );
  show();
}

/** Returns the reason of a failure, or an empty text. */
async function refresh() {
  let reason = "";
  try {
    overview = await request("overview", { history: needsHistory() });
    overview.nodes.sort((one, other) => one.address.localeCompare(other.address, "en", { numeric: true }));
    needsLogin = false;
    showCharts(overview);
    show();
  } catch (error) {
    [reason, needsLogin] = [reasonOf(error), error instanceof LoginNeeded];
    interruptCharts();
    showState("bad", needsLogin ? "Not logged in" : "No data");
    if (needsLogin && !login.open) login.showModal();
  }
  update(byId("error"), reason, overview && reason ? " The figures of the overview are old." : "");
  byId("error").hidden = !reason || needsLogin;
  byId("figures").classList.toggle("stale", Boolean(reason));
  return reason;
}

byId("filter").oninput = show;
byId("log-in").onclick = () => login.showModal();
byId("login-cancel").onclick = () => login.close();
byId("login-form").onsubmit = async (event) => {
  event.preventDefault();
  const user = inputById("user").value || "default";
  setLogin(user, inputById("password").value);
  [inputById("password").value, lastCheck.dueMs] = ["", 0];
  const reason = await refresh();
  update(byId("login-error"), reason);
  if (needsLogin) return;
  login.close();
  openView();
  Object.assign(byId("log-in"), { textContent: `Log out ${user}`, onclick: () => location.reload() });
};

onOpen("overview", show);
openView();

for (;;) {
  if (!document.hidden && !needsLogin && !(await refresh()) && overview) await checkIfDue(overview);
  await sleep(periodMs());
}
