// What has happened: the events of the daemon, and pools that fill up, which no single daemon sees.

import {several} from "./story.js";
import {count, noun} from "./words.js";

const TOGETHER_MS = 5000;
const STEPS = [
  [1, "is full"],
  [0.9, "is 90% full"],
  [0.8, "is 80% full"],
];

// Events of the daemon, oldest first. If the same happens to several members at a time, it is said once.
export function daemonEvents(events) {
  const groups = [],
    latest = new Map();
  for (const {at, event, text} of events) {
    const moment = Date.parse(at),
      end = text.indexOf(" "),
      [member, rest] = [text.slice(0, end), text.slice(end)];
    const group = latest.get(rest);
    if (
      event.startsWith("member-") &&
      group &&
      moment - group.at < TOGETHER_MS &&
      !group.members.has(member)
    ) {
      group.members.add(member);
    } else {
      const begun = {at: moment, text, members: new Set([member])};
      groups.push(begun);
      latest.set(rest, begun);
    }
  }
  return groups.map(({at, text, members}) => ({
    at,
    text: members.size > 1 ? `${text} The same goes for ${noun(members.size - 1, "other")}.` : text,
  }));
}

// What the counts of pools say, compared with those before.
export function fillEvents(before, after) {
  const keyOf = pool => `${pool.name} ${pool.family}`;
  const known = new Map(before.map(pool => [keyOf(pool), pool])),
    told = [];
  for (const pool of after) {
    const old = known.get(keyOf(pool)),
      name = several(after, pool) ? `${pool.name} (IPv${pool.family})` : pool.name;
    if (!old) continue;
    const step = STEPS.find(([share]) => pool.used >= share * pool.size && old.used < share * old.size);
    if (step && pool.size) told.push(`Pool ${name} ${step[1]}.`);
    if (pool.unreachable && !old.unreachable) {
      told.push(`${count(pool.unreachable)} addresses of pool ${name} cannot be reached.`);
    } else if (!pool.unreachable && old.unreachable) told.push(`All of pool ${name} can be reached again.`);
  }
  return told;
}
