// Addresses as BigInt, and ranges of them. `start` belongs to a range, and `stop` does not.

export const BITS = {4: 32n, 6: 128n};

export function familyOf(text) {
  return text.includes(":") ? 6 : 4;
}

export function parseAddress(text) {
  if (familyOf(text) === 4) return text.split(".").reduce((sum, part) => (sum << 8n) | BigInt(part), 0n);
  const [left, right] = text.split("::").map(half => (half ? half.split(":").flatMap(word) : []));
  const zeros = right ? Array(8 - left.length - right.length).fill(0n) : [];
  return [...left, ...zeros, ...(right ?? [])].reduce((sum, part) => (sum << 16n) | part, 0n);
}

function word(text) {
  if (!text.includes(".")) return [BigInt("0x" + text)];
  const number = parseAddress(text); // the IPv4 end of ::ffff:10.0.0.1
  return [number >> 16n, number & 0xffffn];
}

export function formatAddress(family, number) {
  const bits = family === 4 ? 8n : 16n,
    words = [];
  for (let place = family === 4 ? 4 : 8; place--; number >>= bits)
    words.unshift(number & ((1n << bits) - 1n));
  if (family === 4) return words.join(".");
  const text = words.map(part => part.toString(16)).join(":");
  const zeros = text.match(/\b0(:0)+\b/g);
  if (!zeros) return text;
  const longest = zeros.reduce((a, b) => (b.length > a.length ? b : a));
  return text.replace(new RegExp("(^|:)" + longest + "(:|$)"), "::");
}

// A range as the API writes it: 10.32.0.0/24, 10.32.0.5-10.32.0.9 or one address.
export function parseRange(text) {
  const family = familyOf(text),
    [first, length] = text.split("/"),
    [from, to] = first.split("-");
  const start = parseAddress(from);
  if (length === undefined) return {family, start, stop: parseAddress(to ?? from) + 1n};
  return {family, start, stop: start + (1n << (BITS[family] - BigInt(length)))};
}

export function formatRange({family, start, stop}) {
  const size = stop - start,
    first = formatAddress(family, start);
  if (size === 1n) return first;
  const bits = bitsOf(size);
  if (1n << bits === size && start % size === 0n) return `${first}/${BITS[family] - bits}`;
  return `${first}-${formatAddress(family, stop - 1n)}`;
}

// How many bits the smallest power of two has that is not less.
export function bitsOf(size) {
  return BigInt((size - 1n).toString(2).length) * BigInt(size > 1n);
}

// The smallest aligned block around a range.
export function blockAround({family, start, stop}) {
  let bits = bitsOf(stop - start);
  while (start >> bits !== (stop - 1n) >> bits) bits++;
  return blockAt(family, start, bits);
}

export function blockAt(family, address, bits) {
  const start = (address >> bits) << bits;
  return {family, start, stop: start + (1n << bits)};
}

export function isInside(inner, outer) {
  return inner.family === outer.family && outer.start <= inner.start && inner.stop <= outer.stop;
}

// The items whose ranges meet a range. They are sorted, and do not overlap.
export function meeting(items, range) {
  let low = 0,
    high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].stop <= range.start) low = middle + 1;
    else high = middle;
  }
  const found = [];
  while (low < items.length && items[low].start < range.stop) found.push(items[low++]);
  return found;
}
