// The key that the user has opened. The views of the types read and change it through this class.

import { lengthOf, run, textOf } from "../commands.js";
import { button } from "../dom.js";
import { ask } from "./editor.js";

const PAGE_ROWS_MAX = 50;
/** A page of large elements has fewer rows, so that the node copies about this amount. */
const PAGE_BYTES = 1 << 20;

/** What the view of a type shows. `reload` reads it again. @typedef {{ box: HTMLElement, reload: () => Promise<void> }} View */

/** Returns the error for a change whose dialog shows old data. @param {string} noun */
export const outdated = (noun) => new Error(`The ${noun} has changed meanwhile. Cancel, and refresh the key.`);

/** Fails unless a value is still the shown value, which can be cut. @param {Reply} now @param {Reply} shown */
export function checkUnchanged(now, shown) {
  const isSame = now !== null && lengthOf(now) === lengthOf(shown) && textOf(now).startsWith(textOf(shown));
  if (!isSame) throw outdated("value");
}

export class OpenKey {
  /** As in TYPE. */
  type = "";
  /** Number of elements, or of the bytes of a string. */
  length = 0;
  memoryBytes = 0;

  /** @param {string} db @param {string} name @param {() => void} reload Reads and shows the key again. */
  constructor(db, name, reload) {
    this.db = db;
    this.name = name;
    this.reload = reload;
  }

  /** Runs a command whose first argument is this key. @param {string} command @param {Word[]} words */
  run(command, ...words) {
    return run(this.db, command, this.name, ...words);
  }

  /** Returns the number of elements for one page. */
  pageRows() {
    const rows = Math.floor((PAGE_BYTES * this.length) / this.memoryBytes);
    return Number.isNaN(rows) ? PAGE_ROWS_MAX : Math.min(Math.max(rows, 1), PAGE_ROWS_MAX);
  }

  /** Returns a button that asks for a change. @param {string} label @param {import("./editor.js").Change} change */
  action(label, change, selector = "button.link") {
    /** A write would create an expired key again, without its expiry and its settings. @param {string[]} values */
    const apply = async (values) => {
      if (textOf(await this.run("TYPE")) !== this.type) throw outdated("key");
      return change.apply(values);
    };
    return Object.assign(
      button(selector, label, () => ask({ ...change, apply }, this.reload)),
      { ariaLabel: change.title },
    );
  }
}
