// Who owned which part of a pool since the page was opened: the ownership chart of the simulator's report.

import {formatAddress} from "./addresses.js";
import {el, get, tip} from "./dom.js";
import {clock} from "./words.js";

const CELLS = 256,
  WIDTH = 2000,
  HEIGHT_PX = 160,
  SAMPLES_MAX = 500,
  SPAN_MS_MIN = 1000,
  GROWTH = 1.05; // of the time shown, before it is worth another drawing
const PHONE = "(max-width: 639px)";
const AXIS_PX = 18,
  LABEL_PX = 11,
  TICKS = 6;

export class History {
  constructor() {
    this.pool = "";
    this.samples = [];
    this.drawn = [];
    this.phone = matchMedia(PHONE);
    this.box = get("history");
    this.box.addEventListener("pointermove", event => this.point(event));
    this.box.addEventListener("pointerleave", () => tip(""));
  }

  // Adds the owners of now. `parts` are sorted, and cover the pool.
  add(pool, parts, now) {
    if (pool !== this.pool) Object.assign(this, {pool, samples: []});
    if (!parts.length) return;
    const sizes = parts.map(part => part.stop - part.start),
      size = sizes.reduce((sum, part) => sum + part, 0n);
    const cells = [];
    let place = 0,
      reached = 0n;
    for (let cell = 0n; cell < CELLS; cell++) {
      const middle = ((2n * cell + 1n) * size) / BigInt(2 * CELLS);
      while (middle >= reached + sizes[place]) reached += sizes[place++];
      cells.push(parts[place].owner);
    }
    const last = this.samples.at(-1);
    if (last && last.cells.every((owner, cell) => owner === cells[cell])) return;
    this.samples.push({at: now, cells});
    if (this.samples.length > SAMPLES_MAX) this.samples.shift();
  }

  // `colours` is another object when a colour has changed.
  show(data, colours, now) {
    const inputs = [data && this.samples.at(-1), colours, this.phone.matches];
    const isSame = inputs.every((input, place) => input === this.drawn[place]);
    if (isSame && now - this.from < GROWTH * (this.until - this.from)) return undefined;
    this.drawn = inputs;
    if (!data || !this.samples.length) return this.box.replaceChildren();
    this.data = data;
    this.from = this.samples[0].at;
    this.until = Math.max(now, this.from + SPAN_MS_MIN);
    const x = at => Math.round((WIDTH * (at - this.from)) / (this.until - this.from));
    const found = rectangles(
      this.samples.map((sample, place) => ({
        left: x(sample.at),
        right: x(this.samples[place + 1]?.at ?? this.until),
        cells: sample.cells,
      })),
    );
    const shapes = el(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${CELLS}`,
        preserveAspectRatio: "none",
        width: "100%",
        height: HEIGHT_PX,
        class: "shapes",
      },
      [...found].map(([owner, boxes]) => this.path(owner, boxes)),
    );
    const area = el(
      "svg",
      {
        class: "area",
        height: HEIGHT_PX + AXIS_PX,
        role: "img",
        "aria-label": `Owners of pool ${this.pool} since ${clock(this.from)}`,
      },
      this.ticks(),
      shapes,
      [...found].map(([owner, boxes]) => this.name(owner, boxes)),
    );
    return this.box.replaceChildren(el("div", {class: "plot"}, this.gutter(), area));
  }

  path(owner, boxes) {
    const drawn = boxes
      .map(({left, top, right, bottom}) => `M${left} ${top}h${right - left}v${bottom - top}h${left - right}z`)
      .join("");
    const path = el("path", {d: drawn, class: owner ? "own" : "nobody"});
    if (owner) path.style.setProperty("--c", this.data.colourOf(owner));
    return path;
  }

  // On the largest rectangle, if there is room.
  name(owner, boxes) {
    if (!owner) return null;
    const area = box => (box.right - box.left) * (box.bottom - box.top);
    const box = boxes.reduce((a, b) => (area(b) > area(a) ? b : a)),
      tall = ((box.bottom - box.top) * HEIGHT_PX) / CELLS;
    if (tall < LABEL_PX || box.right - box.left < WIDTH / 25) return null;
    const percent = units => (100 * units) / WIDTH + "%",
      dark = this.data.inkOn(owner) === "#ffffff";
    return el(
      "svg",
      {
        x: percent(box.left),
        y: (box.top * HEIGHT_PX) / CELLS,
        height: tall,
        width: percent(box.right - box.left),
        class: `label on-${dark ? "dark" : "light"}`,
      },
      el("text", {x: 5, y: tall / 2 + 3.5}, this.data.shortOf(owner)),
    );
  }

  ticks() {
    const times = Array.from({length: TICKS + 1}, (_, place) =>
      clock(this.from + ((this.until - this.from) * place) / TICKS),
    );
    return times.map((time, place) => {
      const x = (100 * place) / TICKS + "%",
        side = ["start", "middle", "end"][(place > 0) + (place === TICKS)];
      if (time === times[place - 1]) return null;
      return el("text", {x, y: HEIGHT_PX + 13, class: `${side}${place % 2 ? " odd" : ""}`}, time);
    });
  }

  gutter() {
    const {parts} = this.data,
      family = parts[0].family;
    const names = [
      [parts[0].start, 9],
      [parts.at(-1).stop - 1n, HEIGHT_PX - 2],
    ];
    return el(
      "svg",
      {class: "gutter", height: HEIGHT_PX, "aria-hidden": "true"},
      names.map(([address, y]) => {
        const text = formatAddress(family, address);
        const room = this.phone.matches ? 9 : 14;
        return el(
          "text",
          {x: "100%", dx: -6, y, class: "end"},
          text.length > room ? ("…" + text.slice(1 - room)).replace("….", "…") : text,
        );
      }),
    );
  }

  point(event) {
    const box = this.box.querySelector(".shapes")?.getBoundingClientRect();
    if (!box) return;
    const at = this.from + ((this.until - this.from) * (event.clientX - box.left)) / box.width;
    const cell = Math.floor((CELLS * (event.clientY - box.top)) / box.height);
    const sample = this.samples.findLast(other => other.at <= at);
    const there = sample && cell >= 0 && cell < CELLS && at <= Date.now();
    tip(there ? `${clock(at)}\n${sample.cells[cell] ?? "no owner"}` : "", event.clientX, event.clientY);
  }
}

// Equal neighbours in time and in address space as one rectangle, by owner.
export function rectangles(columns) {
  const found = new Map();
  let growing = new Map();
  for (const {left, right, cells} of columns) {
    const next = new Map();
    for (let top = 0, bottom = 1; top < cells.length; top = bottom++) {
      while (bottom < cells.length && cells[bottom] === cells[top]) bottom++;
      const key = `${top} ${bottom} ${cells[top]}`,
        box = growing.get(key) ?? {left, top, right, bottom};
      if (!growing.has(key)) found.set(cells[top], [...(found.get(cells[top]) ?? []), box]);
      box.right = right;
      next.set(key, box);
    }
    growing = next;
  }
  return found;
}
