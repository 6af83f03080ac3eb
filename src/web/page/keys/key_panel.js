// The panel of the open key: its type, expiry and size, the buttons for the whole key, and the view of its value.

import { reasonOf, request } from "../api.js";
import { brief, checked, numberOf, STOPS, textOf } from "../commands.js";
import { button, byId, element, factList } from "../dom.js";
import { bytes, counted, timeLeft } from "../format.js";
import { OpenKey } from "./open_key.js";
import { TYPES } from "./types.js";

/** Changes with each reading, so that an older reading shows nothing. */
let generation = 0;

/** Returns the texts for the replies to TYPE, PTTL and MEMORY USAGE. @param {Reply[]} facts */
export function describe([type, expiry, memory]) {
  const [leftMs, size] = [numberOf(expiry), numberOf(memory)];
  return {
    Type: TYPES[textOf(type)]?.label ?? (textOf(type) === "none" ? "deleted" : textOf(type) || "not readable"),
    Expires: leftMs >= 0 ? timeLeft(leftMs) : leftMs === -1 ? "never" : "",
    Memory: Number.isNaN(size) ? "" : bytes(size),
  };
}

/** @param {OpenKey} key @param {number} leftMs */
function keyButtons(key, leftMs) {
  const expiry = {
    title: "Change the expiry",
    note: "Leave the field empty to keep the key without a limit.",
    fields: { "Seconds from now": leftMs >= 0 ? String(Math.ceil(leftMs / 1000)) : "" },
    /** @param {string[]} values */
    async apply([text]) {
      if (!text.trim()) return key.run("PERSIST");
      // EXPIRE would delete the key for other numbers.
      if (!/^[1-9]\d*$/.test(text.trim())) throw new Error("Use a whole number above 0.");
      return key.run("EXPIRE", text.trim());
    },
  };
  const removal = { title: "Delete the key", note: brief(key.name), apply: () => key.run("UNLINK") };
  return [key.action("Expiry…", expiry, "button"), key.action("Delete…", removal, "button")];
}

/** @param {string} db @param {string} name @param {(facts: Reply[]) => void} onFacts Gets the input of `describe`. */
export function openKey(db, name, onFacts) {
  const [key, head] = [new OpenKey(db, name, reload), element("div")];
  /** @type {{ type: string, view?: import("./open_key.js").View }} */
  let shown = { type: "" };
  /** @param {HTMLElement[]} buttons @param {HTMLElement} content */
  function showHead(buttons, content) {
    const title = element("h2", element("code", brief(name, 1000)));
    head.replaceChildren(element("div.bar", title, button("button", "Refresh", reload), ...buttons), content);
  }
  /** @param {number} own */
  async function read(own) {
    const commands = [
      ["TYPE", name],
      ["PTTL", name],
      ["MEMORY", "USAGE", name],
    ];
    const { address, replies, stop } = await request("run", { node: "", db, commands });
    if (stop) throw new Error(STOPS[stop]);
    const type = textOf(checked(replies[0]));
    const [lengthCommand, unit] = TYPES[type]?.length ?? [];
    const length = lengthCommand ? numberOf(await key.run(lengthCommand)) : Number.NaN;
    if (own !== generation) return;
    onFacts(replies);
    Object.assign(key, { type, length, memoryBytes: numberOf(replies[2]) });
    const facts = { ...describe(replies), ...(unit ? { Length: counted(length, unit) } : {}), Node: address };
    if (type === "none") showHead([], element("p.muted", "This key does not exist."));
    else showHead(keyButtons(key, numberOf(replies[1])), factList(facts));
    if (type !== shown.type) {
      shown = { type, view: TYPES[type]?.view(key) };
      byId("key").replaceChildren(head, shown.view?.box ?? "");
    }
    await shown.view?.reload();
  }
  async function reload() {
    if (!head.isConnected) return;
    const own = ++generation;
    byId("key").ariaBusy = "true";
    await read(own).catch((error) => own === generation && showHead([], element("p.bad", reasonOf(error))));
    if (own === generation) byId("key").ariaBusy = "false";
  }
  showHead([], element("p.muted", "Reading…"));
  byId("key").replaceChildren(head);
  reload();
}
