// Shows who had an address, or which addresses a pod or key had.

import {ask} from "./feed.js";
import {el, table} from "./dom.js";
import {userOf} from "./words.js";

const HEADS = ["Address", "Name", "Key", "Node", "From", "To", "Ended"];
const time = text => (text ? new Date(text).toLocaleString("sv") : ""); // as 2026-12-22 14:03:00

// A folded section, which asks the members when it is opened. `subject` is encoded for a path.
export function past(subject) {
  const result = el("div", {"aria-live": "polite"}),
    minute = el("input", {type: "datetime-local", onchange: show});

  async function show() {
    const asked = minute.value;
    let told;
    try {
      told = tell(await ask(`cluster/history/${subject}${asked && during(Date.parse(asked))}`));
    } catch (error) {
      told = [el("p", {}, error.message)];
    }
    if (asked === minute.value) result.replaceChildren(...told);
  }

  return el(
    "details",
    {id: "past", ontoggle: event => event.target.open && show()},
    el("summary", {}, "History"),
    el("label", {}, "Filter by time ", minute),
    result,
  );
}

function during(minute_ms) {
  const [at, until] = [0, 59_000].map(ms => new Date(minute_ms + ms).toISOString());
  return `?${new URLSearchParams({at, until})}`;
}

function tell({entries, more, gaps = [], why_empty}) {
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  return [
    entries.length ? table(HEADS, entries.map(row)) : el("p", {}, why_empty ?? "Nothing was found."),
    ...gaps.map(gap => el("p", {class: gap.reason === "not-recorded" ? "note" : "incomplete"}, gap.detail)),
    el(
      "p",
      {class: "note"},
      `The table and the time field use the time zone ${zone}.`,
      more && " To see older entries, filter by time.",
    ),
  ];
}

function row({allocation: {addresses, labels, key, node, since}, until, ended}) {
  return el(
    "tr",
    {},
    el("td", {}, addresses.map(address => address.range).join(" ")),
    [userOf(labels), key, node].map(cell => el("td", {class: "long"}, cell)),
    [time(since), time(until) || "now", ended].map(cell => el("td", {}, cell)),
  );
}
