// Shows the elements of a collection as a table, page by page, with buttons to add, change and delete them.

import { brief, cell } from "../commands.js";
import { element, table } from "../dom.js";
import { counted } from "../format.js";
import { Pager } from "../pager.js";

/**
 * An element whose name is cut has no `change` and no `remove`.
 * @typedef {object} Row
 * @property {Reply} name
 * @property {import("../dom.js").Child[]} cells The cells after the name.
 * @property {{ fields: Record<string, Reply>, apply: (values: string[]) => Promise<unknown> }} [change]
 * @property {(name: string) => Promise<unknown>} remove
 */

/**
 * @typedef {object} Collection
 * @property {string} noun The word for one element.
 * @property {string[]} heads
 * @property {string} first The place of the first page.
 * @property {(place: string, count: number) => Promise<{ rows: Row[], next?: string, omitted?: number }>} read
 * @property {{ fields: Record<string, string>, apply: (values: string[]) => Promise<unknown> }} [add]
 */

/** @param {import("./open_key.js").OpenKey} key @param {string} noun @param {Row} row */
function actions(key, noun, { name, change, remove }) {
  if (typeof name !== "string") return "";
  const [title, buttons] = [`${noun} ${brief(name, 60)}`, element("div.actions")];
  if (change && Object.values(change.fields).every((value) => typeof value === "string")) {
    const fields = /** @type {Record<string, string>} */ (change.fields);
    buttons.append(key.action("Change…", { title: `Change ${title}`, fields, apply: change.apply }));
  }
  buttons.append(key.action("Delete…", { title: `Delete ${title}`, apply: () => remove(name) }));
  return buttons;
}

/** @param {import("./open_key.js").OpenKey} key @param {Collection} collection */
export const elementTable = (key, { noun, heads, first, read, add }) =>
  new Pager(first, async (place) => {
    const { rows, next, omitted } = await read(place, key.pageRows());
    const cells = rows.map((row) => [cell(row.name), ...row.cells, actions(key, noun, row)]);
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
