// Everything that the daemon has answered, and what follows from it for the views.

import {bitsOf, blockAround, formatRange, isInside, parseRange} from "./addresses.js";
import {SINGLE_BITS} from "./grid.js";
import {COLOURS} from "./palette.js";
import {isSilent} from "./story.js";
import {shortNames, userOf} from "./words.js";

const DARK = 140; // of 255, as the eye weighs red, green and blue
const SAME_MS = 3000; // answers take different times, so the beginning of a state differs a little

export class Model {
  constructor() {
    Object.assign(this, {
      members: [],
      pools: [],
      counts: [],
      counted: false, // whether `counts` has arrived
      services: undefined,
      unanswered: [],
      ring: [],
      used: new Map(),
      loaded: "",
      decisions: undefined,
      electors: [],
      defaultPool: undefined,
      check: undefined,
      status: undefined,
    });
    this.colours = new Map();
    this.short = new Map();
    this.begins = new Map();
    this.silent = new Set();
    this.unlisted = new Set(); // the members whose allocations `used` lacks
  }

  setMembers(members, now = Date.now()) {
    this.begins = new Map(
      members.map(({incarnation, seconds_in_state: age_s}) => {
        const began = now - 1000 * age_s,
          before = this.begins.get(incarnation);
        return [incarnation, Math.abs(before - began) < SAME_MS ? before : began];
      }),
    );
    this.members = members;
    const silent = members.filter(isSilent).map(member => member.name);
    // The same object as long as nothing changes: then the map need not be drawn again.
    if (silent.join("\n") !== [...this.silent].join("\n")) this.silent = new Set(silent);
    const names = members.map(member => member.name).sort();
    if (names.join("\n") === [...this.short.keys()].join("\n")) return;
    this.short = shortNames(names);
    this.colours = new Map(names.map((name, place) => [name, COLOURS[place % COLOURS.length]]));
  }

  setDecisions(decisions) {
    this.decisions = decisions;
    // Keep the same array while nothing changes, so that the table of members is not redrawn.
    if (JSON.stringify(decisions.electors) !== JSON.stringify(this.electors))
      this.electors = decisions.electors;
  }

  setPools(pools) {
    this.pools = pools;
    this.setCounts(this.counts);
  }

  // The default pool has the most allocations. It is chosen once, so that the map never switches by itself.
  setCounts(counts) {
    const forServices = new Set(this.pools.filter(isForServices).map(pool => pool.name));
    // While all members respond, only addresses in transfer are unreachable, and Services can get those.
    const settled = this.unanswered.length ? {} : {unreachable: 0};
    this.counts = counts.map(count =>
      forServices.has(count.name) ? {...count, ...settled, forServices: true} : count,
    );
    this.defaultPool ??= [...counts].sort((a, b) => b.used - a.used)[0]?.name;
  }

  colourOf(name) {
    return this.colours.get(name) ?? "#888888";
  }

  inkOn(name) {
    const [red, green, blue] = [1, 3, 5].map(at => parseInt(this.colourOf(name).slice(at, at + 2), 16));
    return 0.299 * red + 0.587 * green + 0.114 * blue < DARK ? "#ffffff" : "#1b1f24";
  }

  shortOf(name) {
    return this.short.get(name) ?? name;
  }

  poolOf({pool, family}) {
    const there = this.counts.filter(count => count.name === (pool || this.defaultPool));
    return there.find(count => count.family === family) ?? there[0] ?? (pool ? undefined : this.counts[0]);
  }

  setRing(runs) {
    this.ring = runs.map(run => ({...parseRange(run.range), owner: run.owner}));
  }

  // `view` is the range that they are of.
  setAllocations({allocations, unanswered}, view) {
    this.unlisted = new Set(unanswered.map(member => member.name));
    this.used = new Map();
    this.loaded = view ? formatRange(view) : "";
    for (const {addresses, labels, key, node, since} of allocations) {
      const name = userOf(labels) || key;
      for (const address of addresses) {
        const range = parseRange(address.range);
        const most = range.start + (1n << SINGLE_BITS),
          stop = range.stop < most ? range.stop : most;
        for (let at = range.start; at < stop; at++) this.used.set(at, {name, key, node, since});
      }
    }
  }

  // Whether these are the counts of a pool for names, which the page does not show. It is reserved as a whole.
  isForNames({name, family, size, reserved}) {
    if (family !== 6 || size !== reserved) return false;
    return this.pools.find(pool => pool.name === name)?.ranges.every(text => text.startsWith("100::")) ?? true;
  }

  // What the map shows of the chosen pool; null before it is known, and for a Service pool.
  map(chosen) {
    const count = this.poolOf(chosen),
      pool = this.pools.find(other => other.name === count?.name);
    if (!pool || count.forServices || !this.ring.some(run => run.family === count.family)) return null;
    const roots = pool.ranges.map(parseRange).filter(range => range.family === count.family);
    const asked = linked(chosen.range);
    const view =
      asked && roots.some(root => isInside(asked, blockAround(root))) ? asked : blockAround(roots[0]);
    const never = [...pool.excluded, ...pool.reserved, ...pool.gateways]
      .map(parseRange)
      .filter(range => range.family === count.family);
    const nodes = new Map(count.nodes.map(node => [node.name, node]));
    return {
      view,
      roots,
      parts: clipped(this.ring, roots),
      used: this.used,
      loaded: this.loaded === formatRange(view),
      colourOf: name => this.colourOf(name),
      shortOf: name => this.shortOf(name),
      inkOn: name => this.inkOn(name),
      isSilent: name => this.silent.has(name),
      isUnlisted: name => this.unlisted.has(name),
      isNever: address => never.some(range => range.start <= address && address < range.stop),
      countOf: name => nodes.get(name) ?? {used: 0, owned: 0},
      fillOf: name => (nodes.get(name)?.owned ? nodes.get(name).used / nodes.get(name).owned : 0),
    };
  }
}

const isForServices = ({definition}) =>
  definition.services || definition.labels?.["weaveipam.io/managed-by"] === "services";

// The block that a link names, or null if the text is no range.
function linked(text) {
  try {
    const range = parseRange(text);
    return range.start < range.stop ? blockAround(range) : null;
  } catch {
    return null;
  }
}

export const isSingle = view => bitsOf(view.stop - view.start) <= SINGLE_BITS;

// The parts of the ring in some ranges. What has no owner has the owner null.
export function clipped(ring, roots) {
  const parts = [];
  for (const root of [...roots].sort((a, b) => (a.start < b.start ? -1 : 1))) {
    let reached = root.start;
    for (const run of ring) {
      if (run.family !== root.family || run.stop <= root.start || run.start >= root.stop) continue;
      const start = run.start > root.start ? run.start : root.start;
      const stop = run.stop < root.stop ? run.stop : root.stop;
      if (start > reached) parts.push({family: root.family, start: reached, stop: start, owner: null});
      parts.push({family: root.family, start, stop, owner: run.owner});
      reached = stop;
    }
    if (reached < root.stop) parts.push({family: root.family, start: reached, stop: root.stop, owner: null});
  }
  return parts;
}
