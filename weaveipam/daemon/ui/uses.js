// The cells of a table of addresses and their users, for a description and for the Services of a pool.

import {el} from "./dom.js";
import {count} from "./words.js";

const NODES_MAX = 3;

// A button that opens the description of something. Search handles the click.
export function link(kind, text) {
  const name = kind === "address" ? text.split(/[/-]/)[0] : text; // a block is found by its first address
  return el("button", {type: "button", class: "link", "data-kind": kind, "data-name": name}, text);
}

export function links(subjects) {
  return subjects.flatMap(({kind, name}, place) => [place > 0 && ", ", link(kind, name)]).filter(Boolean);
}

// Links to the first of `total` nodes, and the number of the others.
export function nodeLinks(names, total) {
  const shown = names.slice(0, NODES_MAX),
    rest = total - shown.length;
  const parts = links(shown.map(name => ({kind: "node", name})));
  return rest > 0 ? [...parts, ` and ${count(rest)} more`] : parts;
}

// The states that need attention, in the order in which a pool lists them.
export const TROUBLES = ["pending", "unannounced", "unknown"];

// The state of an address. If something is wrong and `withWhy` is set, the reason follows.
export function stateOf({state, why}, withWhy) {
  const name = el("span", {class: `state ${state}`, title: why || null}, state.replace("-", " "));
  if (!withWhy || !TROUBLES.includes(state)) return [name];
  return [name, " ", el("span", {class: "why", title: why}, why)];
}
