// Draws the address map.

import {formatAddress, meeting} from "./addresses.js";

const FONT = "system-ui,-apple-system,'Segoe UI',Roboto,'Helvetica Neue',Arial,sans-serif";
const TEXT_PX = 11;
const ROOM_FOR_TEXT = 30,
  ROOM_FOR_POD = 54;

export function paint(canvas, grid, data) {
  const scale = devicePixelRatio || 1,
    width = grid.gutter + grid.width;
  canvas.width = Math.round(width * scale);
  canvas.height = Math.round(grid.height * scale);
  canvas.style.height = grid.height + "px";
  const pen = canvas.getContext("2d"),
    style = getComputedStyle(canvas);
  const colour = name => style.getPropertyValue("--" + name).trim();
  pen.scale(scale, scale);
  const tools = {
    pen,
    grid,
    data,
    card: colour("card"),
    dim: colour("dim"),
    ink: colour("ink"),
    nobody: colour("nobody"),
    hatch: hatching(pen, colour("card")),
  };
  pen.font = `${TEXT_PX}px ${FONT}`;
  pen.textBaseline = "middle";
  for (let row = 0; row < grid.rows; row++) {
    name(tools, row);
    (grid.single ? addresses : shares)(tools, row);
  }
}

// Stripes over the addresses of members that do not answer.
function hatching(pen, colour) {
  const tile = document.createElement("canvas"),
    size = (tile.width = tile.height = 6),
    brush = tile.getContext("2d");
  brush.strokeStyle = colour;
  brush.lineWidth = 2;
  brush.beginPath();
  for (const x of [-size, 0, size]) {
    brush.moveTo(x - 1, size + 1);
    brush.lineTo(x + size + 1, -1);
  }
  brush.stroke();
  return pen.createPattern(tile, "repeat");
}

// The first address of a row. Of a long one, the end: it tells rows apart.
function name({pen, grid, dim}, row) {
  if (grid.rowHeight < 14 && row % (grid.rowHeight < 10 ? 4 : 2)) return;
  let text = formatAddress(grid.view.family, grid.rowRange(row).start);
  while (text.length > 3 && pen.measureText(text).width > grid.gutter - 8) text = "…" + text.slice(2);
  pen.fillStyle = dim;
  pen.textAlign = "right";
  text = text.replace("….", "…");
  pen.fillText(text, grid.gutter - 6, Math.max((row + 0.5) * grid.rowHeight, TEXT_PX / 2 + 1));
  pen.textAlign = "left";
}

// Each owner's part of a row. It is filled from below as far as the owner has its addresses in use.
function shares(tools, row) {
  const {pen, grid, data, nobody, hatch} = tools,
    range = grid.rowRange(row),
    top = row * grid.rowHeight,
    high = grid.rowHeight - 2;
  for (const part of meeting(data.parts, range)) {
    const from = grid.gutter + grid.x(row, part.start > range.start ? part.start : range.start);
    const to = grid.gutter + grid.x(row, part.stop < range.stop ? part.stop : range.stop);
    const wide = Math.max(to - from - (to - from > 3 ? 1 : 0), 0.5),
      owner = part.owner;
    pen.globalAlpha = owner ? 0.38 : 0.35;
    pen.fillStyle = owner ? data.colourOf(owner) : nobody;
    pen.fillRect(from, top, wide, high);
    pen.globalAlpha = 1;
    if (!owner) continue;
    const filled = high * data.fillOf(owner);
    pen.fillRect(from, top + high - filled, wide, filled);
    if (data.isSilent(owner)) {
      pen.fillStyle = hatch;
      pen.fillRect(from, top, wide, high);
    }
    label(tools, data.shortOf(owner), from + 3, top + high / 2, wide - 6);
  }
}

// Readable on every colour, in light and in dark mode.
function label({pen, card, ink}, text, x, y, room) {
  if (pen.measureText(text).width > room) return;
  pen.lineWidth = 3;
  pen.lineJoin = "round";
  pen.strokeStyle = card;
  pen.globalAlpha = 0.8;
  pen.strokeText(text, x, y);
  pen.globalAlpha = 1;
  pen.fillStyle = ink;
  pen.fillText(text, x, y);
}

// A cell for each address: full if it is in use, pale if it is free, a dot if it is never allocated.
function addresses(tools, row) {
  const {pen, grid, data, nobody, hatch} = tools,
    range = grid.rowRange(row),
    top = row * grid.rowHeight;
  const gap = grid.cell > 5 ? 1 : 0,
    wide = grid.cell - gap,
    high = grid.rowHeight - (grid.rowHeight > 8 ? 1 : 0);
  for (const part of meeting(data.parts, range)) {
    const first = part.start > range.start ? part.start : range.start;
    const last = part.stop < range.stop ? part.stop : range.stop;
    for (let address = first; address < last; address++) {
      const x = grid.gutter + Number(address - range.start) * grid.cell,
        used = data.used.get(address);
      pen.fillStyle = part.owner ? data.colourOf(part.owner) : nobody;
      const never = !used && data.isNever(address);
      pen.globalAlpha = used ? 1 : never ? 0.12 : 0.3;
      pen.fillRect(x, top, wide, high);
      pen.globalAlpha = 1;
      if (never) pen.fillRect(x + wide / 2 - 1, top + high / 2 - 1, 2, 2);
      if (part.owner && data.isSilent(part.owner)) {
        pen.fillStyle = hatch;
        pen.fillRect(x, top, wide, high);
      }
      if (wide >= ROOM_FOR_TEXT) {
        // The owner's name once a row is enough.
        const named = address === first && !never ? part.owner : null;
        write(tools, address, named, used, x, top, wide, high, part.owner);
      }
    }
    if (grid.cell < ROOM_FOR_TEXT && part.owner) {
      const x = grid.gutter + Number(first - range.start) * grid.cell;
      const room = Number(last - first) * grid.cell - 6;
      if (grid.rowHeight >= TEXT_PX && (part.start === first || row === 0)) {
        label(tools, data.shortOf(part.owner), x + 3, top + high / 2, room);
      }
    }
  }
}

// The end of the address, and its pod or a name on the right. Of a long one the end, which tells pods apart.
function write({pen, grid, data, ink}, address, name_, used, x, top, wide, high, owner) {
  const y = top + high / 2,
    end = formatAddress(grid.view.family, address).split(/[.:]/).at(-1) || "0";
  pen.fillStyle = used ? data.inkOn(owner) : ink;
  pen.globalAlpha = used ? 1 : 0.75;
  pen.fillText(end, x + 4, y);
  if (wide >= ROOM_FOR_POD && (used || name_)) {
    const room = wide - 12 - pen.measureText(end).width;
    let text = used ? used.name.split("/").at(-1) : `on ${data.shortOf(name_)}`;
    while (text.length > 1 && pen.measureText(text).width > room) text = "…" + text.slice(2);
    if (used ? text.length > 1 : !text.startsWith("…")) {
      pen.textAlign = "right";
      pen.fillText(text, x + wide - 4, y);
      pen.textAlign = "left";
    }
  }
  pen.globalAlpha = 1;
}
