// The key that the user has opened. The views of the types read and change it through this class.

import { run } from "../commands.js";
import { button } from "../dom.js";
import { ask } from "./editor.js";

const PAGE_ROWS_MAX = 50;
/** A page of large elements has fewer rows, so that the node copies about this amount. */
const PAGE_BYTES = 1 << 20;

/** What the view of a type shows. `reload` reads it again. @typedef {{ box: HTMLElement, reload: () => Promise<void> }} View */

export class OpenKey {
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
    return Object.assign(
      button(selector, label, () => ask(change, this.reload)),
      { ariaLabel: change.title },
    );
  }
}
