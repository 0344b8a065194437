// Connects the views with what the daemon answers. The address of the page has the view, behind the sign #.

import {blockAt, formatRange, parseRange} from "./addresses.js";
import {AddressMap} from "./addressmap.js";
import {el, get} from "./dom.js";
import {Events} from "./events.js";
import {Feed, describePath, trouble} from "./feed.js";
import {History} from "./history.js";
import {Members, tick} from "./members.js";
import {Model, isSingle} from "./model.js";
import {Pools} from "./pools.js";
import {Search} from "./search.js";
import {Services} from "./services.js";
import {Summary} from "./summary.js";

const model = new Model();
let last = 0; // event of the daemon

// The view

const read = () => {
  const asked = new URLSearchParams(location.hash.slice(1));
  return {
    pool: asked.get("pool") ?? "",
    family: Number(asked.get("family")) || 0,
    range: asked.get("range") ?? "",
    find: asked.get("find") ?? "",
    kind: asked.get("kind") ?? "",
    all: asked.get("all") ?? "",
    services: asked.get("services") ?? "",
    members: asked.get("members") ?? "",
    sort: asked.get("sort") ?? "",
  };
};
let view = read();

// `step`: whether the browser's button Back returns to the view before.
function go(change, step = true) {
  view = {...view, ...change};
  const said = new URLSearchParams(Object.entries(view).filter(([, value]) => value));
  history[step ? "pushState" : "replaceState"](null, "", location.pathname + (String(said) && "#" + said));
  turned(change);
}

function turned(change) {
  if ("pool" in change || "family" in change) feeds.ring.now();
  if ("pool" in change || "range" in change) feeds.used.now();
  search.find(view);
  draw();
}

addEventListener("popstate", () => {
  view = read();
  turned(view);
});

// The pieces of the page

const map = new AddressMap(
  range => go({range: formatRange(range)}),
  address => search.open(address, "address"),
);
const past = new History();
const pools = new Pools((pool, family) => {
  go({pool, family, range: "", services: ""});
  // The list can be much longer than the window.
  const box = () => get(model.poolOf(view)?.forServices ? "service-box" : "map-box");
  requestAnimationFrame(() => box().scrollIntoView({block: "nearest"}));
});
const members = new Members(
  text => go({members: text}, false),
  sort => go({sort}, false),
);
const services = new Services(text => go({services: text}, false));
const search = new Search((find, kind, all = "") => go({find, kind, all}), mapButton);

// Returns a button that marks an address on the map of its pool, or null if the pool has no map.
function mapButton({pool, address}) {
  if (!address || !model.counts.some(count => count.name === pool && !count.forServices)) return null;
  const onclick = () => {
    const {family, start} = parseRange(address);
    map.wanted = start;
    go({pool, family, range: formatRange(blockAt(family, start, 8n))});
    get("map").scrollIntoView({block: "center"});
  };
  return el("button", {type: "button", class: "copy", id: "on-map", onclick}, "Show on the map");
}

const summary = new Summary();
const events = new Events();

// What the daemon is asked

const heard = take => answer => {
  take(answer);
  draw();
};
const feed = (path, every_s, take) => new Feed(path, every_s, heard(take), draw);

const feeds = {
  members: feed("members", 2, answer => {
    const before = model.members;
    const owned = list => list.map(member => `${member.incarnation} ${member.owned}`).join();
    model.setMembers(answer);
    feeds.check.every_s = Math.min(Math.max(answer.length / 50, 5), 20); // each one asks all members
    if (!before.length) return;
    if (owned(before) !== owned(answer)) {
      feeds.ring.now();
      feeds.counts.now();
    } else if (before.some((member, place) => member.state !== answer[place]?.state)) {
      feeds.counts.now();
      feeds.services.now();
      search.refresh();
    }
  }),
  decisions: feed("decisions", 3, answer => {
    if (model.decisions?.decisions !== answer.decisions) feeds.pools.now();
    model.setDecisions(answer);
  }),
  events: feed(
    () => (last ? `events?wait=0&after=${last}` : "events"),
    2,
    answer => {
      last = answer.last;
      events.add(answer.events);
    },
  ),
  counts: feed("cluster/pools?wait=1", 5, answer => {
    const counts = answer.pools.filter(counted => !model.isForNames(counted));
    const first = !model.counts.length;
    model.unanswered = answer.unanswered;
    model.counted = true;
    model.setCounts(counts);
    events.count(model.counts, answer.unanswered);
    if (!first || !counts.length) return;
    feeds.ring.now(); // it needs the family, and the network from `pools`
    search.redraw(); // for the button to the map
  }),
  pools: feed("pools", 30, answer => {
    const first = !model.pools.length;
    model.setPools(answer);
    if (first) {
      feeds.ring.now();
      feeds.used.now();
    }
  }),
  check: feed("cluster/check?wait=1&cached=true", 5, answer => {
    model.check = answer;
  }),
  ring: feed(
    () => {
      const count_ = model.poolOf(view),
        pool = model.pools.find(other => other.name === count_?.name);
      if (!pool || count_.forServices) return null;
      return `ring?network=${encodeURIComponent(pool.network)}&family=${count_.family}`;
    },
    15,
    answer => {
      model.setRing(answer);
      const data = model.map(view);
      if (data && !data.loaded) feeds.used.now();
    },
  ),
  used: feed(
    () => {
      const data = model.map(view);
      if (!data || !isSingle(data.view)) return null;
      const range = encodeURIComponent(formatRange(data.view));
      const {network} = model.pools.find(pool => pool.name === model.poolOf(view).name);
      return `cluster/allocations?wait=1&network=${encodeURIComponent(network)}&range=${range}`;
    },
    5,
    answer => model.setAllocations(answer, model.map(view)?.view),
  ),
  services: feed(
    () => {
      const pool = model.poolOf(view);
      return pool?.forServices ? describePath(pool.name, "pool", true) : null;
    },
    3,
    answer => {
      model.services = answer;
      feeds.services.every_s = Math.min(Math.max(answer.addresses.length / 200, 3), 20);
    },
  ),
};

// Drawing, at most once a frame

let waiting = false;
const drawn = new Map(); // what each view was drawn from
function draw() {
  if (waiting) return;
  waiting = true;
  requestAnimationFrame(() => {
    waiting = false;
    show();
  });
}

function isNew(name, ...inputs) {
  const before = drawn.get(name);
  drawn.set(name, inputs);
  return !before || inputs.some((input, place) => input !== before[place]);
}

function show() {
  const pool = model.poolOf(view),
    data = model.map(view),
    now = Date.now();
  header();
  pools.show(model.counts, pool);
  get("no-pool").textContent = whyNoPool(pool);
  if (isNew("members", model.members, model.check, model.electors, pool, view.members, view.sort))
    members.show(model, pool, view.members, view.sort);
  showServices(pool?.forServices ? pool : null);
  get("map-name").textContent = pool ? `Addresses of ${pool.name}` : "Addresses";
  get("map-box").hidden = get("history-box").hidden = !data;
  const {ring, counts, pools: ranges, used, silent, colours} = model,
    place = [view.pool, view.family, view.range, map.wanted];
  if (isNew("map", ring, counts, ranges, used, silent, colours, ...place)) map.show(data);
  if (data) past.add(`${pool.name} ${pool.family}`, data.parts, now);
  past.show(data, colours, now);
}

function whyNoPool(pool) {
  if (pool || !feeds.counts.answered) return "";
  return view.pool ? `There is no pool ${view.pool}. It may have been deleted.` : "There are no pools yet.";
}

// `pool` is null unless a Service pool is chosen.
function showServices(pool) {
  get("service-box").hidden = !pool;
  if (isNew("service pool", pool?.name)) feeds.services.now();
  if (!pool) return;
  const description = model.services?.subject.name === pool.name ? model.services : undefined;
  if (isNew("services", pool.name, pool.family, description, view.services))
    services.show(pool, description, view.services);
}

// Shows the top of the page, and returns whether the page is current.
function header() {
  const why = trouble(Object.values(feeds), feeds.members);
  const times = [feeds.members, feeds.counts, feeds.check].map(each => each.answered).filter(Boolean);
  summary.show(model, why, Math.min(...times));
  document.body.classList.toggle("stale", Boolean(why?.isStale));
  return !why?.isStale;
}

// Start

search.find(view);
for (const each of Object.values(feeds)) each.now();
setInterval(() => {
  if (header()) tick();
}, 1000);
setInterval(() => search.refresh(), 15_000);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden) for (const each of Object.values(feeds)) each.now();
});
document.addEventListener("keydown", event => {
  if (event.key !== "/" || event.target.closest("input")) return;
  event.preventDefault();
  get("find").focus();
});
