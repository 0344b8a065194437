// The pools, and how full they are. The fullest are first.

import {Rows, el, get} from "./dom.js";
import {several} from "./story.js";
import {count, noun, percent} from "./words.js";

export const PARTS = ["used", "cooling", "free", "set_apart", "unreachable"];
const WORDS = {
  used: "used",
  cooling: "cooling",
  free: "free",
  set_apart: "reserved",
  unreachable: "unreachable",
};
const ALL_MAX = 24, // with more pools, the list begins with only the fullest
  FULLEST = 6;

// Reserved, cooling and unreachable addresses keep a pool below 100% although it has none to allocate.
const isFull = pool => pool.used + pool.unreachable > 0 && !pool.free;
// Only an address's owner knows whether it is in use.
const bound = pool => (pool.unreachable ? "at least " : "");

function fill(pool) {
  if (pool.unreachable && !pool.used) return "usage unknown";
  return isFull(pool) ? "none free" : `${bound(pool)}${percent(pool.used, pool.size)} used`;
}

export class Pools {
  // `choose` is called with the name and the family of a pool.
  constructor(choose) {
    this.all = false;
    this.rows = new Rows(get("pools"), pool => this.row(pool, choose));
    get("more-pools").addEventListener("click", () => {
      this.all = !this.all;
      this.show(...this.last);
    });
  }

  show(counts, chosen) {
    this.last = [counts, chosen];
    const sorted = [...counts].sort((a, b) => share(b) - share(a) || (a.name < b.name ? -1 : 1));
    const isShort = counts.length <= ALL_MAX;
    const shown = sorted.filter((pool, place) => isShort || this.all || place < FULLEST || pool === chosen);
    const items = shown.map(pool => ({...pool, chosen: pool === chosen, several: several(counts, pool)}));
    this.rows.show(
      items,
      pool => `${pool.name} ${pool.family}`,
      pool => [...PARTS, "size", "chosen", "several", "forServices"].map(part => pool[part]).join(),
    );
    get("more-pools").hidden = isShort;
    const total = new Set(counts.map(pool => pool.name)).size; // a dual-stack pool has two rows
    get("more-pools").textContent = this.all ? "Show fewer" : `Show all ${noun(total, "pool")}`;
  }

  row(pool, choose) {
    const name = pool.several ? `${pool.name} IPv${pool.family}` : pool.name;
    return el(
      "button",
      {
        type: "button",
        class: "pool",
        "aria-pressed": String(pool.chosen),
        onclick: () => choose(pool.name, pool.family),
      },
      el("span", {class: "pool-name"}, name, pool.forServices && el("small", {}, " Services")),
      el("span", {class: "pool-share"}, fill(pool)),
      bar(pool),
      el(
        "span",
        {class: "pool-counts"},
        PARTS.filter(part => pool[part] || part === "free").map(part =>
          el(
            "span",
            {class: part},
            el("i", {class: `swatch ${part}`}),
            `${part === "used" ? bound(pool) : ""}${count(pool[part])} ${WORDS[part]}`,
          ),
        ),
      ),
    );
  }
}

const share = pool => (isFull(pool) ? 1 : pool.size && pool.used / pool.size);

export function bar(pool) {
  const present = PARTS.filter(part => pool[part] > 0);
  const parts = present.map(part => {
    const made = el("i", {class: part});
    made.style.flexGrow = String(pool[part] / pool.size);
    return made;
  });
  return el(
    "span",
    {
      class: "fill",
      role: "img",
      "aria-label": present.map(part => `${count(pool[part])} ${WORDS[part]}`).join(", "),
    },
    parts,
  );
}
