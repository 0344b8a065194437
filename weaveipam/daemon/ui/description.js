// Shows the daemon's description of a pool, Service, pod, node, address, claim, container or key.

import {el, table, withCode} from "./dom.js";
import {link, links, nodeLinks, stateOf} from "./uses.js";
import {age, moment} from "./words.js";

export const kindName = kind => (kind === "service" ? "Service" : kind);

export function matchList(matches) {
  const item = ({kind, name}) => el("li", {}, el("small", {}, kindName(kind)), link(kind, name));
  return el("ul", {class: "matches"}, matches.map(item));
}

export const isGroup = ({kind}) => kind === "pool" || kind === "node";
const usedBy = ({users}) => users.length && [el("small", {}, kindName(users[0].kind)), " ", ...links(users)];
const isService = use => use.users[0]?.kind === "service";

export function factList({subject, facts, addresses}) {
  // Backticks in a user's name mark no command.
  const isPlain = [subject, ...addresses.flatMap(use => use.users)].some(({name}) => name.includes("`"));
  const lines = facts.map(({label, text}) => [label, isPlain ? text : withCode(text)]);
  if (!isGroup(subject)) lines.push(...addresses.flatMap(use => announcement(use, facts)));
  const line = ([label, content]) => [el("dt", {}, label), el("dd", {}, content)];
  return el("dl", {class: "facts"}, lines.flatMap(line));
}

// The line that says why an address is announced as it is, unless a fact already says so.
function announcement(use, facts) {
  if (!use.why || facts.some(({text}) => text.toLowerCase().includes(use.why.toLowerCase()))) return [];
  if (!use.nodes.length) return [["Announcement", withCode(use.why)]];
  const where = use.interface && use.node_count === 1 ? ` on ${use.interface}` : "";
  return [["Announced by", [...nodeLinks(use.nodes, use.node_count), `${where}: ${use.why}`]]];
}

// The columns omit what only repeats the subject.
export function addressTable({subject, addresses}) {
  const isSubject = ({kind, name}) => kind === subject.kind && name === subject.name;
  const hasOthers = addresses.some(use => !use.users.every(isSubject));
  const nodes = use => subject.kind !== "node" && nodeLinks(use.nodes, use.node_count);
  return filledTable(addresses, {
    Address: use => use.address && link("address", use.address),
    "Used by": use => hasOthers && usedBy(use),
    Pool: use => subject.kind !== "pool" && use.pool && link("pool", use.pool),
    Node: use => !isService(use) && nodes(use),
    "Announced by": use => isService(use) && nodes(use),
    Standby: use => nodeLinks(use.standby, use.standby_count),
    Interface: use => !isService(use) && use.interface,
    Assignment: use => use.assignment,
    Age: use => use.since && age(Math.max(Date.now() - Date.parse(use.since), 0) / 1000),
    State: use => stateOf(use, isGroup(subject)),
  });
}

export function earlierTable(earlier) {
  return filledTable(earlier, {
    Address: use => link("address", use.address),
    Network: use => use.network,
    "Used by": usedBy,
    From: use => moment(use.since),
    To: use => moment(use.until),
  });
}

// A table without its empty columns. `columns` has a function for each heading, which returns an item's cell.
function filledTable(items, columns) {
  const filled = Object.entries(columns)
    .map(([head, cellOf]) => ({head, cells: items.map(item => [cellOf(item)].flat().filter(Boolean))}))
    .filter(({cells}) => cells.some(cell => cell.length));
  const cell = ({head, cells}, place) => el("td", {"data-head": head}, cells[place]);
  const row = (_, place) => el("tr", {}, filled.map(column => cell(column, place)));
  return table(
    filled.map(({head}) => head),
    items.map(row),
  );
}
