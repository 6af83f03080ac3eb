// The dialog that asks for new values, or for the confirmation of a removal. It changes nothing before the user agrees.

import { reasonOf } from "../api.js";
import { fromEscapes, isPlain, toBytes, toText, withEscapes } from "../bytes.js";
import { byId, element, inputById, update } from "../dom.js";

/**
 * @typedef {object} Change
 * @property {string} title
 * @property {string} [note]
 * @property {Record<string, string>} [fields] The label and the first bytes of each field. A removal has none.
 * @property {(values: string[]) => Promise<unknown>} apply Gets the bytes of each field.
 */

/** A text area keeps these characters. It would turn a carriage return into a line feed. */
const KEPT = "\n\t";

const dialog = /** @type {HTMLDialogElement} */ (byId("editor"));
const [form, escapes] = [byId("editor-form"), inputById("editor-escapes")];

/** Fails for a backslash that begins no escape, because `fromEscapes` would drop it. @param {string} text */
function checkEscapes(text) {
  if (text.replace(/\\(x[0-9a-fA-F]{2}|[nrt\\])/g, "").includes("\\")) {
    throw new Error(String.raw`Write \\ for a backslash. The other escapes are \n, \r, \t and bytes such as \xff.`);
  }
}

/** @param {Change} change @param {() => void} done Runs after a successful change. */
export function ask({ title, note, fields, apply }, done) {
  const entries = Object.entries(fields ?? {});
  const areas = entries.map(() => Object.assign(document.createElement("textarea"), { spellcheck: false }));
  /** @param {boolean} hasEscapes */
  const read = (hasEscapes) => areas.map((area) => (hasEscapes ? fromEscapes : toBytes)(area.value));
  /** @param {string[]} values */
  const write = (values) => {
    escapes.checked ||= !values.every((value) => isPlain(value, KEPT));
    areas.forEach((area, at) => {
      area.value = escapes.checked ? withEscapes(values[at], KEPT) : toText(values[at]);
      area.rows = Math.min(Math.max(area.value.split("\n").length, Math.ceil(area.value.length / 60), 1), 14);
    });
  };
  escapes.checked = false;
  write(entries.map(([, value]) => value));
  escapes.onchange = () => write(read(!escapes.checked));
  update(byId("editor-title"), title);
  update(byId("editor-note"), note ?? "");
  update(byId("editor-error"));
  byId("editor-fields").replaceChildren(...entries.map(([label], at) => element("label", label, areas[at])));
  byId("editor-options").hidden = !fields;
  const confirm = Object.assign(inputById("editor-confirm"), {
    textContent: fields ? "Save" : "Delete",
    className: fields ? "primary" : "primary danger",
    disabled: false,
  });
  /** @param {SubmitEvent} event */
  const submit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    let reason = "";
    try {
      if (escapes.checked) for (const area of areas) checkEscapes(area.value);
      await apply(read(escapes.checked));
      done();
    } catch (error) {
      reason = reasonOf(error);
    }
    // The user can cancel a slow change, and begin another change.
    if (form.onsubmit !== submit) return;
    confirm.disabled = false;
    if (reason) update(byId("editor-error"), reason);
    else dialog.close();
  };
  form.onsubmit = submit;
  dialog.showModal();
  (areas[0] ?? byId("editor-cancel")).focus();
}

byId("editor-cancel").onclick = () => dialog.close();
