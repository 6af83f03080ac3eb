// Runs the lines of the console. Each request has a new connection, so this module keeps what a connection would keep:
// the database, and the commands after MULTI.

import { request } from "../api.js";
import { partsOf, STOPS, textOf } from "../commands.js";
import { replyText } from "./reply_text.js";

/** @typedef {{ text: string, isError?: boolean, note?: string, address?: string }} Outcome */

const TIME_NOTE =
  "The page has closed the connection after 5 seconds. This ends a blocked command or a subscription. " +
  "A command that is only slow still runs.";

let db = "0";
/** The commands of the open transaction, from MULTI on. @type {string[][]} */
let queued = [];

export const promptText = () => `${db === "0" ? "" : `[${db}]`}${queued.length ? "(TX)" : ""}>`;

/** @param {string} node @param {string[][]} commands */
function send(node, commands) {
  // A node that runs a long script refuses SELECT, but must get the commands that end the script.
  const needsDb = !["SCRIPT", "FUNCTION", "SHUTDOWN", "SELECT"].includes(commands[0][0].toUpperCase());
  return request("run", { node, db: needsDb ? db : "0", commands });
}

/** @param {RunOutput} output @returns {Outcome} */
const outcomeOf = ({ address, replies, stop }) => ({
  text: replyText(replies),
  isError: replies.some((reply) => partsOf(reply).error !== undefined),
  note: stop === "time" ? TIME_NOTE : stop ? STOPS[stop] : "",
  address,
});

/** @param {string} node @param {string[]} words @returns {Promise<Outcome>} */
async function continueTransaction(node, words) {
  const name = words[0].toUpperCase();
  if (name === "MULTI" || name === "SELECT")
    return { text: `(error) Send ${name} after EXEC or DISCARD.`, isError: true };
  if (name !== "EXEC" && name !== "DISCARD") {
    queued.push(words);
    return { text: "QUEUED" };
  }
  const commands = [...queued.splice(0), words];
  if (name === "DISCARD") return { text: "OK" };
  const output = await send(node, commands);
  const isNews = (/** @type {Reply} */ reply, /** @type {number} */ at) =>
    !(at === 0 && textOf(reply) === "OK") && partsOf(reply).status !== "QUEUED";
  return outcomeOf({ ...output, replies: output.replies.filter(isNews) });
}

/** @param {string} node The node for commands without a key. @param {string[]} words @returns {Promise<Outcome>} */
export async function runWords(node, words) {
  if (queued.length) return continueTransaction(node, words);
  const [name, outcome] = [words[0].toUpperCase(), outcomeOf(await send(node, [words]))];
  // The node has now checked that the user may run these two commands.
  if (outcome.text === "OK" && name === "MULTI") queued = [words];
  if (outcome.text === "OK" && name === "SELECT") db = words[1];
  return outcome;
}
