// Shows the elements of a collection as a table, page by page, with buttons to add, change and delete them.

import { brief, cell } from "../commands.js";
import { element, table } from "../dom.js";
import { counted } from "../format.js";
import { Pager } from "../pager.js";
import { checkUnchanged } from "./open_key.js";

/**
 * The part of an element that the user can change.
 * @typedef {object} Editable
 * @property {string} label
 * @property {Reply} value A value that is cut or missing gets no button.
 * @property {() => Promise<Reply>} read Returns the current value, or null if the element is gone.
 * @property {(value: string) => Promise<unknown>} write
 */

/**
 * An element whose name is cut gets no buttons.
 * @typedef {object} Row
 * @property {Reply} name
 * @property {import("../dom.js").Child[]} cells The cells after the name.
 * @property {Editable} [change]
 * @property {(name: string) => Promise<unknown>} remove
 */

/**
 * @typedef {object} Collection
 * @property {string} noun The word for one element.
 * @property {string[]} heads
 * @property {string} first The place of the first page.
 * @property {(place: string, count: number) => Promise<{ rows: Row[], next?: string, omitted?: number }>} read
 * @property {Omit<import("./editor.js").Change, "title">} [add]
 * @property {boolean} [canBeEmpty] True if the key stays after the removal of its last element.
 */

/** @param {import("./open_key.js").OpenKey} key @param {Collection} collection @param {Row} row */
function actions(key, { noun, canBeEmpty }, { name, change, remove }) {
  if (typeof name !== "string") return "";
  const [title, buttons] = [`${noun} ${brief(name, 60)}`, element("div.actions")];
  if (typeof change?.value === "string") {
    /** @param {string[]} values */
    const apply = async ([value]) => {
      checkUnchanged(await change.read(), change.value);
      await change.write(value);
    };
    buttons.append(
      key.action("Change…", { title: `Change ${title}`, fields: { [change.label]: change.value }, apply }),
    );
  }
  const note = key.length === 1 && !canBeEmpty ? `This is the last ${noun}, so the key is deleted too.` : "";
  buttons.append(key.action("Delete…", { title: `Delete ${title}`, note, apply: () => remove(name) }));
  return buttons;
}

/** @param {import("./open_key.js").OpenKey} key @param {Collection} collection */
export const elementTable = (key, collection) =>
  new Pager(collection.first, async (place) => {
    const { noun, heads, read, add } = collection;
    const { rows, next, omitted } = await read(place, key.pageRows());
    const cells = rows.map((row) => [cell(row.name), ...row.cells, actions(key, collection, row)]);
    const adding = add ? [key.action("Add…", { title: `Add ${noun}`, ...add }, "button")] : [];
    return {
      content: [
        element("div.bar", element("span.muted", `${counted(rows.length, noun)} on this page`), ...adding),
        table([...heads, ""], cells),
        ...(omitted
          ? [element("p.warn", `This page lacks ${counted(omitted, noun)}, because the reply is too large.`)]
          : []),
      ],
      next,
    };
  });
