// The members: a tile for each if there are many, and a table that begins with those that need a look.

import {Rows, el, get} from "./dom.js";
import {isSame, isSilent} from "./story.js";
import {link} from "./uses.js";
import {age, count, noun, percent} from "./words.js";

const SHOWN = 50,
  TILES_FROM = 8; // the rows of more members may end below the window
const LETTERS = {suspect: "?", dead: "×", left: "–", closed: "–", removed: "–", leaving: "→", syncing: "…"};
const ORDER = "dead suspect closed leaving syncing joining forming alive left removed".split(" ");

export class Members {
  // `filtered` is called with the text of the filter, and `sorted` with a column.
  constructor(filtered, sorted) {
    this.all = false;
    this.heads = [...document.querySelectorAll("#member-table th button")];
    for (const head of this.heads) {
      head.addEventListener("click", () => {
        const column = head.dataset.sort;
        sorted(this.last[3] === column ? "-" + column : column);
      });
    }
    this.filter = get("member-filter");
    this.table = new Rows(get("members"), row);
    this.tiles = new Rows(get("tiles"), member => tile(member, name => filtered(name)));
    this.filter.addEventListener("input", () => filtered(this.filter.value));
    get("more-members").addEventListener("click", () => {
      this.all = !this.all;
      this.show(...this.last);
    });
  }

  // `order` is the name of a column, after a "-" if it is reversed.
  show(model, pool, wanted, order) {
    this.last = [model, pool, wanted, order];
    if (this.filter.value !== wanted) this.filter.value = wanted;
    const all = described(model, pool).sort(sorting(order)),
      words = wanted.toLowerCase();
    const matching = all.filter(member =>
      `${member.name} ${member.shown} ${member.endpoint}`.toLowerCase().includes(words),
    );
    const shown = this.all ? matching : matching.slice(0, SHOWN);
    for (const head of this.heads) {
      const used = (order || "state").replace("-", "") === head.dataset.sort;
      const direction = order.startsWith("-") ? "descending" : "ascending";
      head.closest("th").toggleAttribute("aria-sort", used);
      if (used) head.closest("th").setAttribute("aria-sort", direction);
    }
    get("member-box").classList.toggle("no-ring", Boolean(pool?.forServices));
    get("pool-share").textContent = pool ? `Share of ${pool.name}` : "Share";
    this.table.show(shown, member => member.incarnation, signature);
    this.tiles.show(
      all.length < TILES_FROM ? [] : [...all].sort(byName),
      member => member.incarnation,
      member => member.shown + member.colour,
    );
    get("member-tools").hidden = all.length < TILES_FROM;
    get("more-members").hidden = matching.length <= SHOWN;
    get("more-members").textContent = this.all
      ? `Show ${SHOWN}`
      : `Show all ${noun(matching.length, "member")}`;
  }
}

const {compare} = new Intl.Collator("en", {numeric: true});
const byName = (a, b) => compare(a.name, b.name);
const byState = (a, b) => ORDER.indexOf(a.shown) - ORDER.indexOf(b.shown) || byName(a, b);

// What one wants to see at first is at the top: the largest share, and the fullest.
const ORDERS = {
  name: byName,
  state: byState,
  age: (a, b) => b.began - a.began,
  version: (a, b) => compare(a.version, b.version),
  share: (a, b) => b.owned_here - a.owned_here,
  used: (a, b) => b.full - a.full,
};

function sorting(order) {
  const wanted = ORDERS[order.replace("-", "")] ?? byState;
  return (a, b) => (order.startsWith("-") ? wanted(b, a) : wanted(a, b)) || byName(a, b);
}

const signature = ({name, shown, began, version, share, used, endpoint, why, elector}) =>
  JSON.stringify([name, shown, began, version, share, used, endpoint, why, elector]);

function described(model, pool) {
  const reports = new Map(model.check?.members.map(member => [member.incarnation, member]));
  const owned = new Map(pool?.nodes.map(node => [node.incarnation, node]));
  return model.members.map(member => {
    const report = reports.get(member.incarnation),
      part = owned.get(member.incarnation);
    const state = member.removed ? "removed" : member.closed ? "closed" : member.state;
    const shown = state === "alive" && report && report.state !== "ready" ? report.state : state;
    return {
      ...member,
      shown,
      elector: model.electors.some(elector => isSame(elector, member)),
      version: report?.version ?? "",
      why: report?.why_not_ready ?? "",
      began: model.begins.get(member.incarnation),
      share: part ? percent(part.owned, pool.size) : isSilent(member) ? "?" : "0%",
      used: part ? `${count(part.used)} of ${count(part.owned)}` : "",
      owned_here: part?.owned ?? 0,
      full: part?.owned ? part.used / part.owned : 0,
      colour: model.colourOf(member.name),
    };
  });
}

function swatch(member) {
  const made = el("i", {class: "swatch ring"});
  made.style.background = member.colour;
  return made;
}

function row(member) {
  return el(
    "tr",
    {class: `is-${member.shown}`},
    el(
      "td",
      {class: "name"},
      el(
        "span",
        {},
        swatch(member),
        el(
          "span",
          {},
          link("node", member.name),
          member.self && el("small", {title: "The web UI gets its data from this node"}, " (this node)"),
        ),
      ),
    ),
    el("td", {}, el("span", {class: `state ${member.shown}`, title: member.why}, member.shown)),
    el("td", {class: "num", "data-since": member.began}, since(member.began)),
    el("td", {class: "version"}, member.version),
    el("td", {class: "num ring"}, member.share),
    el("td", {class: "num ring"}, member.used),
    el("td", {class: "endpoint"}, member.endpoint),
    el("td", {class: "elector"}, member.elector ? "yes" : "no"),
  );
}

const since = began => age((Date.now() - began) / 1000);

// Ages go on without an answer.
export function tick() {
  for (const cell of document.querySelectorAll("[data-since]")) {
    const text = since(Number(cell.dataset.since));
    if (cell.textContent !== text) cell.textContent = text;
  }
}

// For the mouse. By keyboard, the filter is quicker than hundreds of tiles.
function tile(member, choose) {
  const made = el(
    "button",
    {
      type: "button",
      class: `tile ${member.shown}`,
      title: `${member.name}: ${member.shown}`,
      tabindex: "-1",
      onclick: () => choose(member.name),
    },
    LETTERS[member.shown] ?? "",
  );
  made.style.setProperty("--c", member.colour);
  return made;
}
