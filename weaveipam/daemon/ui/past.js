// Shows who had an address, or which addresses a user had.

import {ask, explain} from "./feed.js";
import {el, table} from "./dom.js";
import {moment, userOf} from "./words.js";

const HEADS = ["Address", "Used by", "Node", "From", "To", "Ended"];

// Shows the table `earlier`, if any. While a time is chosen, the history of that minute replaces it.
export function past(name, earlier) {
  const path = `cluster/history/${encodeURIComponent(name)}`,
    usual = earlier ? [earlier] : [];
  const result = el("div", {}, usual),
    minute = el("input", {type: "datetime-local", onchange: show});

  async function show() {
    const asked = minute.value;
    let told = usual;
    try {
      if (asked) told = tell(await ask(path + during(Date.parse(asked))));
    } catch (error) {
      told = [el("p", {}, explain(error))];
    }
    if (asked === minute.value) result.replaceChildren(...told);
  }

  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const field = el("label", {}, `Show the history at a time (${zone}) `, minute);
  const head = el("div", {class: "head"}, earlier && el("h3", {}, "Earlier"), field);
  return el("div", {id: "past"}, head, result);
}

function during(minute_ms) {
  const [at, until] = [0, 59_000].map(ms => new Date(minute_ms + ms).toISOString());
  return `?${new URLSearchParams({at, until})}`;
}

function tell({entries, more, gaps = [], why_empty}) {
  return [
    entries.length ? table(HEADS, entries.map(row)) : el("p", {}, why_empty ?? "Nothing was found."),
    ...gaps.map(gap => el("p", {class: gap.reason === "not-recorded" ? "note" : "incomplete"}, gap.detail)),
    ...(more ? [el("p", {class: "note"}, "weaveipam history lists more entries.")] : []),
  ];
}

function row({allocation: {addresses, labels, key, node, since}, until, ended}) {
  const ranges = addresses.map(address => address.range).join(" ");
  const place = key.startsWith("service/") ? "" : node; // another node may have announced the address
  const cells = [ranges, userOf(labels) || key, place, moment(since), moment(until) || "now", ended];
  return el("tr", {}, cells.map(cell => el("td", {}, cell)));
}
