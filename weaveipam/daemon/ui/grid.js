// Where addresses are on the map: rows of equal size, from the top left to the bottom right.

import {bitsOf, blockAt} from "./addresses.js";

export const SINGLE_BITS = 12n; // up to so many bits, each address has a cell of its own
const SMALLEST_BITS = 8n;
const PHONE_PX = 560;

export class Grid {
  constructor(view, width) {
    const bits = bitsOf(view.stop - view.start),
      narrow = width < PHONE_PX;
    this.view = view;
    this.bits = bits;
    this.single = bits <= SINGLE_BITS;
    let rows = bits <= 4n ? 0n : bits <= 8n ? bits - 4n : bits <= 10n ? 4n : 5n;
    if (this.single && narrow && bits > 10n) rows = 6n;
    if (!this.single) rows = 4n;
    this.rows = 1 << Number(rows);
    this.columns = this.single ? 1 << Number(bits - rows) : 32;
    this.rowBits = bits - rows;
    if (this.single && bits > 10n) this.rowHeight = narrow ? 7 : 11;
    else this.rowHeight = narrow && (!this.single || bits <= 8n) ? 24 : 20; // fingers need more room
    this.gutter = narrow ? 60 : 92;
    this.width = Math.max(width - this.gutter, 1);
    this.height = this.rows * this.rowHeight;
    this.cell = this.width / this.columns;
    this.rowSize = 1n << this.rowBits;
  }

  rowRange(row) {
    const start = this.view.start + BigInt(row) * this.rowSize;
    return {family: this.view.family, start, stop: start + this.rowSize};
  }

  // Pixels from the left edge of the row.
  x(row, address) {
    return (this.width * Number(address - this.rowRange(row).start)) / Number(this.rowSize);
  }

  // The addresses of a cell.
  cellRange(row, column) {
    const size = this.rowSize / BigInt(this.columns),
      start = this.rowRange(row).start + BigInt(column) * size;
    return {family: this.view.family, start, stop: start + size};
  }

  // Row and column at a point of the canvas, or null.
  at(x, y) {
    const row = Math.floor(y / this.rowHeight),
      column = Math.floor((x - this.gutter) / this.cell);
    return row >= 0 && row < this.rows && column >= 0 && column < this.columns ? [row, column] : null;
  }

  // Row and column of an address, or null.
  of(address) {
    if (address < this.view.start || address >= this.view.stop) return null;
    const offset = address - this.view.start,
      row = Number(offset / this.rowSize);
    return [row, Number(((offset % this.rowSize) * BigInt(this.columns)) / this.rowSize)];
  }

  // What a click on an address leads to; null if there is nothing smaller to show.
  closer(address) {
    if (this.bits <= SMALLEST_BITS) return null;
    const step = this.bits > 32n ? 8n : 4n,
      wanted = this.bits - step;
    return blockAt(this.view.family, address, wanted < SMALLEST_BITS ? SMALLEST_BITS : wanted);
  }
}
