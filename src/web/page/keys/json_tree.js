// Shows a JSON document as a tree. A branch reads its children when it opens, and stays open after a change.

import { toBytes, toText, withEscapes } from "../bytes.js";
import { brief } from "../commands.js";
import { button, element } from "../dom.js";
import { bytes, counted, exact } from "../format.js";
import { Pager } from "../pager.js";
import {
  childPath,
  indented,
  isSimplePath,
  PAGE_CHILDREN,
  readChildren,
  readValues,
  removeValue,
} from "./json_values.js";
import { outdated } from "./open_key.js";

/** @typedef {import("./json_values.js").JsonValue} JsonValue */
/** @typedef {import("./open_key.js").OpenKey} OpenKey */

const SHOWN_CHARACTERS_MAX = 300;

/** @param {JsonValue} value */
function preview({ type, length, text }) {
  if (type === "object") return element("span.muted", `{ ${counted(length, "member")} }`);
  if (type === "array") return element("span.muted", `[ ${counted(length, "element")} ]`);
  if (type === "unknown") return element("span.muted", "No path can select this name.");
  if (text === undefined) return element("span.muted", `A string of ${bytes(length)}, too long to show`);
  const whole = withEscapes(text, "\\");
  const start = whole.length > SHOWN_CHARACTERS_MAX ? `${whole.slice(0, SHOWN_CHARACTERS_MAX)}…` : whole;
  return element(`code.json-${type}`, start);
}

/** @param {OpenKey} key @param {JsonValue} value */
function actions(key, value) {
  const [{ path, type, text }, buttons] = [value, element("div.actions")];
  if (path === null) return buttons;
  const title = brief(path, 80);
  /** @param {string | null} target @param {string} json @param {string} condition @param {string} refusal */
  const set = async (target, json, condition, refusal) => {
    if (target === null) throw new Error("No path can select a name that begins with a space.");
    if (!(await key.run("JSON.SET", target, json, condition))) throw new Error(refusal);
  };
  /** Other clients can shift the elements of an array, so that the path selects another value. */
  const checkPath = async () => {
    const [now] = await readValues(key, [{ name: value.name, path }]);
    const isSame = now?.type === type && now.length === value.length && (!text || !now.text || now.text === text);
    if (!isSame) throw outdated("value");
  };
  /** @param {string} label @param {import("./editor.js").Change} change */
  const offer = (label, change) =>
    buttons.append(key.action(label, { ...change, apply: (values) => checkPath().then(() => change.apply(values)) }));
  /** @type {Record<string, Omit<import("./editor.js").Change, "title">>} */
  const additions = {
    object: {
      fields: { Name: "", "Value, as JSON": "" },
      apply: ([name, json]) => set(childPath(value, name), json, "NX", "The object has this member already."),
    },
    array: { fields: { "Value, as JSON": "" }, apply: ([json]) => key.run("JSON.ARRAPPEND", path, json) },
  };
  if (type in additions) offer("Add…", { title: `Add to ${title}`, ...additions[type] });
  if (text !== undefined) {
    offer("Change…", {
      title: `Change ${title}`,
      fields: { "Value, as JSON": indented(text) },
      apply: ([json]) => set(path, json, "XX", "The value no longer exists."),
    });
  }
  if (path !== "$") offer("Delete…", { title: `Delete ${title}`, apply: () => removeValue(key, path) });
  return buttons;
}

/**
 * @param {OpenKey} key
 * @param {JsonValue} value
 * @param {Set<string | null>} openPaths
 * @returns {Promise<HTMLElement>}
 */
async function branch(key, value, openPaths) {
  const name = element("code.json-name", brief(value.name, 80));
  const line = element("div.json-line", name, preview(value), actions(key, value));
  if (!["object", "array"].includes(value.type) || !value.length) return element("li", line);
  const pager = new Pager(0, async (start) => {
    const { children, listed } = await readChildren(key, value, start);
    const end = Math.min(start + PAGE_CHILDREN, listed);
    const rest = listed < value.length ? `. After the first ${exact(listed)}, reach a member by its path.` : "";
    return {
      content: [element("ul", ...(await Promise.all(children.map((child) => branch(key, child, openPaths)))))],
      label:
        value.length > PAGE_CHILDREN ? `${exact(start + 1)} to ${exact(end)} of ${exact(value.length)}${rest}` : "",
      next: end < listed ? end : undefined,
    };
  });
  /** @param {boolean} isOpen */
  const setOpen = async (isOpen) => {
    [toggle.ariaExpanded, pager.box.hidden] = [String(isOpen), !isOpen];
    if (!isOpen) return void openPaths.delete(value.path);
    if (value.path !== null) openPaths.add(value.path);
    await pager.reload();
  };
  const toggle = button("button.link.toggle", "", () => setOpen(toggle.ariaExpanded !== "true"));
  toggle.append(name);
  line.prepend(toggle);
  await setOpen(openPaths.has(value.path));
  return element("li", line, pager.box);
}

/** @param {OpenKey} key @returns {import("./open_key.js").View} */
export function jsonView(key) {
  /** @type {Set<string | null>} */
  const openPaths = new Set();
  const input = Object.assign(document.createElement("input"), { value: "$", ariaLabel: "Path", spellcheck: false });
  let path = "$";
  const tree = new Pager(0, async () => {
    // A change applies to each value of its path, so the tree shows only paths with one value.
    if (!isSimplePath(path)) {
      throw new Error('Use a path with only names and indexes, such as $.orders[0]["first name"].');
    }
    const [root] = await readValues(key, [{ name: path, path }]);
    if (!root) return { content: [element("p.muted", `The document has no value at ${toText(path)}.`)] };
    return { content: [element("ul.json", await branch(key, root, openPaths.add(path)))] };
  });
  const form = element("form.bar.fields", input, element("button", "Go to path"));
  form.onsubmit = (event) => {
    event.preventDefault();
    path = toBytes(input.value.trim() || "$");
    tree.reload();
  };
  return { box: element("div.stack", form, tree.box), reload: () => tree.reload() };
}
