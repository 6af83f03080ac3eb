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
const escapes = inputById("editor-escapes");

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
  byId("editor-form").onsubmit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    try {
      await apply(read(escapes.checked));
      dialog.close();
      done();
    } catch (error) {
      update(byId("editor-error"), reasonOf(error));
    }
    confirm.disabled = false;
  };
  dialog.showModal();
  (areas[0] ?? byId("editor-cancel")).focus();
}

byId("editor-cancel").onclick = () => dialog.close();
