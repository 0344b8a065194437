// What has happened: the events of the daemon, and pools that fill up, which no single daemon sees.

import {Rows, el, get} from "./dom.js";
import {several} from "./story.js";
import {clock, isToday, moment, names, noun} from "./words.js";

const TOGETHER_MS = 5000;
const NAMED_MAX = 3; // further members of one event; more are only counted
const SHOWN = 200,
  KEPT = 1000; // of each kind, so that routine events displace only each other
const STEPS = [
  [pool => pool.used + pool.set_apart >= pool.size && pool.used > 0, "is full"], // a gateway is never used
  [pool => pool.used >= 0.9 * pool.size, "is 90% full"],
  [pool => pool.used >= 0.8 * pool.size, "is 80% full"],
];

// A healthy cluster can have thousands of these. Each kind is one line, which can be opened.
export const ROUTINE = [
  {
    events: ["space-granted", "space-bequeathed", "name-moved"],
    words: ["transfer", "transfers"],
  },
  {events: ["lease-expired"], words: ["expired allocation", "expired allocations"]},
];

export class Events {
  constructor() {
    Object.assign(this, {notable: [], filled: [], counts: []});
    this.folds = ROUTINE.map(kind => new Fold(kind));
    get("routine").replaceChildren(...this.folds.map(fold => fold.element));
    this.rows = new Rows(get("events"), line);
  }

  // New events of the daemon, oldest first.
  add(events) {
    if (!events.length) return;
    for (const fold of this.folds) fold.add(events.filter(event => fold.takes(event)));
    const notable = events.filter(event => !this.folds.some(fold => fold.takes(event)));
    this.notable = [...this.notable, ...notable].slice(-KEPT);
    this.show();
  }

  // New counts of pools, and the members that they lack.
  count(counts, unanswered) {
    // During a transfer, neither member may count the addresses. That is no event.
    const steady = unanswered.length ? counts : counts.map(pool => ({...pool, unreachable: 0}));
    const told = fillEvents(this.counts, steady).map(event => ({...event, at: Date.now()}));
    // A pool that stays near 80% passes this mark again and again. Only the last time is listed.
    const others = this.filled.filter(old => !told.some(event => event.text === old.text));
    Object.assign(this, {counts: steady, filled: [...others, ...told].slice(-KEPT)});
    this.show();
  }

  show() {
    const events = [...this.filled, ...daemonEvents(this.notable)].reverse().sort((a, b) => b.at - a.at);
    this.rows.show(
      events.slice(0, SHOWN),
      event => `${event.at} ${event.text}`,
      () => "",
    );
    get("no-events").hidden = events.length > 0 || this.folds.some(fold => fold.kept.length);
  }
}

// One line that counts the routine events of a kind. They are listed only while it is open.
class Fold {
  constructor(kind) {
    Object.assign(this, {kind, kept: [], summary: el("summary")});
    const list = el("ol", {class: "events", tabindex: "0", "aria-label": kind.words[1]});
    this.element = el("details", {hidden: true, ontoggle: () => this.show()}, this.summary, list);
    this.rows = new Rows(list, line);
  }

  takes({event}) {
    return this.kind.events.includes(event);
  }

  add(events) {
    if (!events.length) return;
    this.kept = [...this.kept, ...events].slice(-KEPT);
    this.element.hidden = false;
    const counted = noun(this.kept.length, ...this.kind.words);
    this.summary.textContent = `${counted} since ${clock(this.kept[0].at)}`;
    this.show();
  }

  show() {
    this.rows.show(
      this.element.open ? [...this.kept].reverse() : [],
      event => event.id,
      () => "",
    );
  }
}

function line({at, level, text}) {
  return el("li", {class: level}, el("time", {title: moment(at)}, isToday(at) ? clock(at) : moment(at)), " ", el("span", {}, text));
}

// Events of the daemon, oldest first. If the same happens to several members at a time, it is said once.
export function daemonEvents(events) {
  const groups = [],
    latest = new Map();
  for (const {at, event, level, text} of events) {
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
      const begun = {at: moment, level, text, members: new Set([member])};
      groups.push(begun);
      latest.set(rest, begun);
    }
  }
  return groups.map(({at, level, text, members}) => {
    const others = [...members].slice(1),
      who = others.length > NAMED_MAX ? noun(others.length, "other") : names(others);
    return {at, level, text: others.length ? `${text} This also applies to ${who}.` : text};
  });
}

// What the counts of pools say, compared with those before. A silent member gets one line for all pools.
export function fillEvents(before, after) {
  const keyOf = pool => `${pool.name} ${pool.family}`;
  const known = new Map(before.map(pool => [keyOf(pool), pool])),
    [told, lost, back] = [[], new Set(), new Set()];
  for (const pool of after) {
    const old = known.get(keyOf(pool)),
      name = several(after, pool) ? `${pool.name} (IPv${pool.family})` : pool.name;
    if (!old) continue;
    const step = STEPS.find(([isReached]) => isReached(pool) && !isReached(old));
    if (step && pool.size) told.push({level: "warning", text: `Pool ${name} ${step[1]}.`});
    if (pool.unreachable && !old.unreachable) lost.add(pool.name);
    else if (!pool.unreachable && old.unreachable) back.add(pool.name);
  }
  const pools = some => `${some.size > 1 ? "pools" : "pool"} ${names([...some])}`;
  if (lost.size) told.push({level: "info", text: `Some addresses of ${pools(lost)} are unreachable.`});
  if (back.size) told.push({level: "info", text: `All addresses of ${pools(back)} are reachable again.`});
  return told;
}
