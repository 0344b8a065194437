// Numbers, times and lists for people.

const NUMBERS = new Intl.NumberFormat("en"); // far quicker than toLocaleString
const UNITS = [
  ["day", 86400],
  ["hour", 3600],
  ["minute", 60],
  ["second", 1],
];

// 12,345. Large counts of IPv6 addresses are rounded as in the CLI: 1.8e19.
export function count(value) {
  return value < 1e11 ? NUMBERS.format(value) : value.toExponential(1).replace("e+", "e");
}

export function noun(value, name, plural = name + "s") {
  return `${count(value)} ${value === 1 ? name : plural}`;
}

export function percent(part, whole) {
  if (!whole || !part) return "0%";
  const share = (100 * part) / whole;
  if (share < 0.01) return "<0.01%";
  const places = share < 0.1 ? 100 : share < 10 ? 10 : 1;
  return Math.floor(places * share) / places + "%"; // never 100% while anything is missing
}

// 3 minutes: the largest unit alone, because a glance is enough.
export function duration(seconds) {
  const [name, length] = UNITS.find(([, size]) => seconds >= size) ?? UNITS.at(-1);
  return noun(Math.floor(seconds / length), name);
}

// 3 min, for tables.
export function age(seconds) {
  const [name, length] = UNITS.find(([, size]) => seconds >= size) ?? UNITS.at(-1);
  return `${Math.floor(seconds / length)} ${{day: "d", hour: "h", minute: "min", second: "s"}[name]}`;
}

// The pod, Service or container in the labels of an allocation. Podman sends a pod name without a namespace.
export function userOf({namespace, pod, service, container}) {
  const name = pod ?? (namespace && service);
  return name ? [namespace, name].filter(Boolean).join("/") : (container ?? "");
}

// a, b, c and 7 others
export function names(list, most = 3) {
  const shown = list.length <= most + 1 ? list : list.slice(0, most);
  const others = list.length - shown.length;
  const parts = others ? [...shown, `${count(others)} others`] : shown;
  return parts.length < 2 ? parts.join("") : `${parts.slice(0, -1).join(", ")} and ${parts.at(-1)}`;
}

// What tells names apart: without the beginning and the end that all have in common.
export function shortNames(all) {
  if (all.length < 2) return new Map(all.map(name => [name, name]));
  const sorted = [...all].sort(),
    first = sorted[0],
    last = sorted.at(-1);
  let head = 0,
    tail = 0;
  while (head < first.length && first[head] === last[head]) head++;
  const least = Math.min(...all.map(name => name.length - head));
  while (tail < least - 1 && all.every(name => name.at(-1 - tail) === first.at(-1 - tail))) tail++;
  // Cut only where a part of the name ends, so that node-10 does not become 0.
  while (head && /[a-z0-9]/i.test(first[head - 1])) head--;
  while (tail && /[a-z0-9]/i.test(first.at(-tail))) tail--;
  return new Map(all.map(name => [name, name.slice(head, name.length - tail) || name]));
}

// 2026-12-22 14:03:00, in the browser's time zone. Empty if the time is unknown.
export const moment = time => (time ? new Date(time).toLocaleString("sv") : "");

export const isToday = time => new Date(time).toDateString() === new Date().toDateString();

export function clock(time) {
  return new Date(time).toLocaleTimeString("en-GB");
}
