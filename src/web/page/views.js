// Shows one of the views of the page. The end of the URL names it, such as `#keys`.

import { byId } from "./dom.js";

const NAMES = ["overview", "keys", "query", "console"];

/** @type {Map<string, () => void>} */
const listeners = new Map();

/** Calls `listener` whenever the view opens. @param {string} name @param {() => void} listener */
export const onOpen = (name, listener) => listeners.set(name, listener);

export function openView() {
  const chosen = NAMES.find((name) => `#${name}` === location.hash) ?? NAMES[0];
  for (const name of NAMES) byId(`${name}-view`).hidden = name !== chosen;
  for (const link of byId("views").querySelectorAll("a")) link.ariaCurrent = link.hash === `#${chosen}` ? "page" : null;
  listeners.get(chosen)?.();
}

addEventListener("hashchange", openView);
