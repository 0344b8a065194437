// The address map of a pool: who owns which addresses, and which pod has them.

import {blockAround, formatRange, isInside, meeting} from "./addresses.js";
import {Rows, el, get, tip} from "./dom.js";
import {Grid} from "./grid.js";
import {paint} from "./paint.js";
import {count, duration, noun} from "./words.js";

const OWNERS_MAX = 16;

export class AddressMap {
  // `go` is called with a range to show, and `find` with an address to describe.
  // `wanted` is an address to mark.
  constructor(go, find) {
    Object.assign(this, {go, find, cursor: null, wanted: null, data: null, grid: null});
    this.canvas = get("map");
    this.links = new Rows(get("path"), link => this.link(link));
    this.canvas.addEventListener("pointermove", event => this.point(event));
    this.canvas.addEventListener("pointerleave", () => this.mark(null));
    this.canvas.addEventListener("click", event => this.enter(this.under(event)));
    this.canvas.addEventListener("keydown", event => this.key(event));
    this.canvas.addEventListener("blur", () => this.mark(null));
    this.width = 0; // asking for it would have the browser lay out the page each time
    new ResizeObserver(([entry]) => {
      this.width = entry.contentRect.width;
      this.draw();
    }).observe(this.canvas.parentNode);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.draw());
  }

  // `data` is made by the class Model.
  show(data) {
    this.data = data;
    const view = data?.view;
    this.links.show(
      view ? this.path(view, data.roots) : [],
      ({place, text}) => `${place} ${text}`,
      ({here}) => here,
    );
    this.draw();
    get("owners").replaceChildren(...(view ? this.owners() : []));
  }

  draw() {
    if (!this.data?.view || !this.width) return;
    this.grid = new Grid(this.data.view, this.width);
    paint(this.canvas, this.grid, this.data);
    const words = `${formatRange(this.data.view)}. Arrow keys move, Enter zooms in, Escape zooms out.`;
    this.canvas.setAttribute("aria-label", words);
    get("map-used").textContent = this.grid.single ? "in use" : "how full the owner's addresses are";
    const wanted = this.wanted !== null && this.grid.of(this.wanted);
    if (wanted) this.wanted = null;
    this.mark(wanted || this.cursor, false);
  }

  // All ranges of the pool, and the way from one of them to what is shown.
  path(view, roots) {
    const links = [],
      shown = formatRange(view);
    const add = (block, text, depth) =>
      links.push({block, text, depth, place: links.length, here: formatRange(block) === shown});
    for (const root of roots) {
      const whole = blockAround(root),
        here = isInside(view, whole);
      add(whole, formatRange(root), 0);
      for (let block = whole; here && formatRange(block) !== shown;) {
        block = new Grid(block, 1000).closer(view.start);
        if (!block || !isInside(view, block)) block = view;
        add(block, formatRange(block), 1);
      }
    }
    return links;
  }

  link({block, text, depth, here}) {
    return el(
      "button",
      {
        type: "button",
        class: depth ? "crumb inner" : "crumb",
        "aria-current": here && "location",
        onclick: () => this.go(block),
      },
      text,
    );
  }

  // The members whose addresses are in sight.
  owners() {
    const {data} = this,
      sizes = new Map();
    for (const part of meeting(data.parts, data.view)) {
      const start = part.start > data.view.start ? part.start : data.view.start;
      const stop = part.stop < data.view.stop ? part.stop : data.view.stop;
      sizes.set(part.owner, (sizes.get(part.owner) ?? 0) + Number(stop - start));
    }
    const sorted = [...sizes].sort((a, b) => b[1] - a[1]),
      shown = sorted.slice(0, OWNERS_MAX).map(([owner]) => {
        const swatch = el("i", {class: "swatch"});
        swatch.style.background = owner ? data.colourOf(owner) : "var(--nobody)";
        return el("span", {}, swatch, owner ?? "no owner");
      });
    const rest = sorted.length - shown.length;
    return rest > 0 ? [...shown, el("span", {}, `and ${noun(rest, "other")}`)] : shown;
  }

  under(event) {
    const box = this.canvas.getBoundingClientRect();
    return this.grid?.at(event.clientX - box.left, event.clientY - box.top) ?? null;
  }

  point(event) {
    const cell = this.under(event);
    this.mark(cell, false);
    tip(cell ? this.tell(cell) : "", event.clientX, event.clientY);
  }

  // Frames a cell. `told`: says what it is, for the keyboard.
  mark(cell, told = true) {
    const frame = get("cursor"),
      {grid} = this;
    const there = cell && grid && cell[0] < grid.rows && cell[1] < grid.columns;
    this.cursor = there ? cell : null;
    frame.hidden = !there;
    if (!there) return tip("");
    const [row, column] = cell,
      left = grid.gutter + column * grid.cell,
      top = row * grid.rowHeight;
    Object.assign(frame.style, {
      left: left + "px",
      top: top + "px",
      width: grid.cell + "px",
      height: grid.rowHeight + "px",
    });
    if (!told) return undefined;
    const box = this.canvas.getBoundingClientRect(),
      text = this.tell(cell);
    get("said").textContent = text;
    return tip(text, box.left + left + grid.cell, box.top + top + grid.rowHeight);
  }

  // Who has a cell.
  tell([row, column]) {
    const {data, grid} = this,
      range = grid.cellRange(row, column);
    const [part] = meeting(data.parts, range),
      owner = part?.owner;
    if (!part) return `${formatRange(range)}\nnot in this pool`;
    const lines = [formatRange(grid.single ? range : part)],
      silent = data.isSilent(owner) || data.isUnlisted(owner);
    const used = grid.single && data.used.get(range.start);
    if (used)
      lines.push(used.name, used.key === used.name ? "" : `key ${used.key}`, `on ${used.node}`, lasted(used));
    else if (!owner) lines.push("no owner yet");
    else if (grid.single) {
      const state = silent ? "unknown: it may be in use" : data.loaded && "not in use";
      lines.push(data.isNever(range.start) ? "reserved" : state, `owner ${owner}`);
    } else if (silent) lines.push(`owner ${owner}`, "usage unknown");
    else {
      const {used: busy, owned} = data.countOf(owner);
      lines.push(`owner ${owner}`, `uses ${count(busy)} of its ${noun(owned, "address", "addresses")}`);
    }
    if (silent) lines.push(`${owner} is unreachable`);
    return lines.filter(Boolean).join("\n");
  }

  enter(cell) {
    if (!cell) return;
    const range = this.grid.cellRange(...cell),
      [part] = meeting(this.data.parts, range);
    // The addresses in use of a large range are at its beginning.
    const start = part && part.start > range.start ? part.start : range.start;
    const closer = this.grid.closer(start);
    tip("");
    if (closer) this.go(closer);
    else this.find(formatRange(range));
  }

  leave() {
    const {view, roots} = this.data,
      whole = roots.map(blockAround).find(root => isInside(view, root));
    for (let block = whole; block && formatRange(block) !== formatRange(view);) {
      const next = new Grid(block, 1000).closer(view.start);
      if (!next || !isInside(view, next) || formatRange(next) === formatRange(view)) return this.go(block);
      block = next;
    }
    return undefined;
  }

  key(event) {
    const {grid} = this,
      [row, column] = this.cursor ?? [0, 0];
    const steps = {ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1]};
    if (!grid) return;
    if (event.key in steps) {
      const [down, right] = this.cursor ? steps[event.key] : [0, 0];
      const place = (row + down) * grid.columns + column + right;
      if (place < 0 || place >= grid.rows * grid.columns) return;
      this.mark([Math.floor(place / grid.columns), place % grid.columns]);
    } else if (event.key === "Enter" || event.key === "+") this.enter(this.cursor ?? [0, 0]);
    else if (event.key === "Escape" || event.key === "-") this.leave();
    else return;
    event.preventDefault();
  }
}

const lasted = used => used.since && `for ${duration((Date.now() - Date.parse(used.since)) / 1000)}`;
