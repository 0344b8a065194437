// Shows who had an address, or which addresses a pod or key had.

import {ask} from "./feed.js";
import {el, table} from "./dom.js";
import {names} from "./words.js";

const HEADS = ["Address", "Pod or container", "Key", "Node", "From", "To", "Ended"];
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
    el("label", {}, "Only at ", minute),
    result,
  );
}

function during(minute_ms) {
  const [at, until] = [0, 59_000].map(ms => new Date(minute_ms + ms).toISOString());
  return `?${new URLSearchParams({at, until})}`;
}

function tell({entries, more, members, unanswered}) {
  const since = members.map(member => member.since).sort(),
    zone = Intl.DateTimeFormat().resolvedOptions().timeZone,
    silent = unanswered.map(member => member.name);
  return [
    entries.length
      ? table(HEADS, entries.map(row))
      : el("p", {}, "Nothing was found. A node that has left or was removed took its history with it."),
    el(
      "p",
      {class: "note"},
      `The history of all members that answered goes back to ${time(since.at(-1))}.`,
      ` The time zone is ${zone}.`,
      more && " Older entries are left out: choose their time.",
    ),
    silent.length && el("p", {class: "incomplete"}, `The history of ${names(silent)} is missing.`),
  ].filter(Boolean);
}

function row({allocation: {addresses, labels, key, node, since}, until, ended}) {
  const user = labels.pod ? `${labels.namespace}/${labels.pod}` : labels.container;
  return el(
    "tr",
    {},
    el("td", {}, addresses.map(address => address.range).join(" ")),
    [user, key, node].map(cell => el("td", {class: "long"}, cell)),
    [time(since), time(until) || "now", ended].map(cell => el("td", {}, cell)),
  );
}
