// Connects the views with what the daemon answers. The address of the page has the view, behind the sign #.

import {blockAt, familyOf, formatRange, parseAddress} from "./addresses.js";
import {AddressMap} from "./addressmap.js";
import {get} from "./dom.js";
import {Events} from "./events.js";
import {Feed, trouble} from "./feed.js";
import {History} from "./history.js";
import {Members, tick} from "./members.js";
import {Model, isSingle} from "./model.js";
import {Pools} from "./pools.js";
import {Search} from "./search.js";
import {Summary} from "./summary.js";

const model = new Model();
let answered = 0,
  last = 0; // event of the daemon

// The view

const read = () => {
  const asked = new URLSearchParams(location.hash.slice(1));
  return {
    pool: asked.get("pool") ?? "",
    family: Number(asked.get("family")) || 0,
    range: asked.get("range") ?? "",
    find: asked.get("find") ?? "",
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
  search.find(view.find);
  draw();
}

addEventListener("popstate", () => {
  view = read();
  turned(view);
});

// The pieces of the page

const map = new AddressMap(
  range => go({range: formatRange(range)}),
  text => go({find: text}),
);
const past = new History();
const pools = new Pools((pool, family) => go({pool, family, range: ""}));
const members = new Members(
  text => go({members: text}, false),
  sort => go({sort}, false),
);
const search = new Search(
  text => go({find: text}),
  (pool, address) => {
    const family = familyOf(address);
    map.wanted = parseAddress(address);
    go({pool, family, range: formatRange(blockAt(family, map.wanted, 8n))});
    get("map").scrollIntoView({block: "center"});
  },
);
const summary = new Summary();
const events = new Events();

// What the daemon is asked

const heard = take => answer => {
  answered = Date.now();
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
    } else if (before.some((member, place) => member.state !== answer[place]?.state)) feeds.counts.now();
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
    events.count(counts, answer.unanswered);
    const first = !model.counts.length;
    model.setCounts(counts);
    model.unanswered = answer.unanswered;
    if (first) feeds.ring.now(); // it needs the family, and the network from `pools`
  }),
  pools: feed("pools", 30, answer => {
    const first = !model.pools.length;
    model.pools = answer;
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
      return pool ? `ring?network=${encodeURIComponent(pool.network)}&family=${count_.family}` : null;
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
    answer => model.setAllocations(answer.allocations, model.map(view)?.view),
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
  if (isNew("members", model.members, model.check, model.electors, pool, view.members, view.sort))
    members.show(model, pool, view.members, view.sort);
  get("map-name").textContent = pool ? `Addresses of ${pool.name}` : "Addresses";
  get("map-box").hidden = get("history-box").hidden = !data;
  const {ring, counts, pools: ranges, used, silent, colours} = model,
    place = [view.pool, view.family, view.range, map.wanted];
  if (isNew("map", ring, counts, ranges, used, silent, colours, ...place)) map.show(data);
  if (data) past.add(`${pool.name} ${pool.family}`, data.parts, now);
  past.show(data, colours, now);
}

const header = () => summary.show(model, trouble(Object.values(feeds)), answered);

// Start

search.find(view.find);
for (const each of Object.values(feeds)) each.now();
setInterval(() => {
  tick();
  header();
}, 1000);
document.addEventListener("visibilitychange", () => {
  if (!document.hidden) for (const each of Object.values(feeds)) each.now();
});
document.addEventListener("keydown", event => {
  if (event.key !== "/" || event.target.closest("input")) return;
  event.preventDefault();
  get("find").focus();
});
