// Finds an address, a pod, a Service, a container or a key on any member.

import {ask} from "./feed.js";
import {el, get, table} from "./dom.js";
import {past} from "./past.js";
import {age, duration, names, userOf} from "./words.js";

const ROWS_MAX = 50;

// Tries the exact address or key, then an address as logs write it, and then parts of names.
async function lookUp(text, subject) {
  // An IPv4-mapped address is valid IPv6, so the lookup would reject it as being in no pool.
  const exact = /^::ffff:/i.test(text) ? null : await ask("cluster/lookup/" + subject);
  if (exact?.found.length || exact?.pool) return exact;
  const {address} = await ask(`cluster/history/${subject}?local=true`);
  if (address) return {...(await ask("cluster/lookup/" + address)), address};
  const {allocations, unanswered} = await ask("cluster/allocations?" + new URLSearchParams({search: text}));
  return {found: allocations, unanswered};
}

export class Search {
  // `wanted` is called with the text, and `show` with a pool and an address for the map.
  constructor(wanted, show) {
    this.show = show;
    this.text = "";
    this.input = get("find");
    get("search").addEventListener("submit", event => {
      event.preventDefault();
      wanted(this.input.value.trim());
    });
    this.input.addEventListener("input", () => {
      if (!this.input.value) wanted("");
    });
  }

  async find(text, again = false) {
    if (text === this.text && !again) return;
    this.text = this.input.value = text;
    const box = get("found");
    box.hidden = !text;
    if (!text) return;
    box.replaceChildren(el("p", {class: "note"}, `Searching for ${text} …`));
    const subject = text.split("/").map(encodeURIComponent).join("/");
    let told;
    try {
      told = this.tell(text, await lookUp(text, subject));
    } catch (error) {
      told = [el("p", {}, error.message)];
    }
    if (text === this.text)
      box.replaceChildren(
        el(
          "button",
          {
            type: "button",
            class: "close",
            "aria-label": "Close the result",
            onclick: () => {
              this.input.value = "";
              this.input.dispatchEvent(new Event("input"));
            },
          },
          "×",
        ),
        ...told,
        past(subject),
      );
  }

  tell(typed, {found, owner, pool, unanswered, address: text = typed}) {
    const rows = found
      .slice(0, ROWS_MAX)
      .flatMap(allocation => allocation.addresses.map(address => this.row(allocation, address)));
    const silent = unanswered.map(member => member.name),
      [first] = unanswered;
    return [
      rows.length
        ? table(["Address", "Pool", "Name", "Key", "Node", "Age"], rows)
        : el(
            "p",
            {},
            owner
              ? `${text} ${silent.length ? "may be" : "is not"} in use. ${owner} owns it, in pool ${pool}.`
              : pool
                ? `${text} is not in use, and has no owner yet. It is in pool ${pool}.`
                : `No current allocation matches ${text}.`,
          ),
      found.length > ROWS_MAX &&
        el("p", {class: "note"}, `Showing ${ROWS_MAX} of ${found.length} matches. Type more of the name.`),
      silent.length &&
        el(
          "p",
          {class: "incomplete"},
          `The result may be incomplete, because ${names(silent)} did not respond.`,
          first.seconds_in_state && first.state !== "alive" &&
            ` ${first.name} has been ${first.state} for ${duration(first.seconds_in_state)}.`,
        ),
    ].filter(Boolean);
  }

  row(allocation, address) {
    const user = userOf(allocation.labels);
    return el(
      "tr",
      {},
      el(
        "td",
        {},
        el(
          "button",
          {type: "button", class: "link", onclick: () => this.show(address.pool, address.address)},
          address.range,
        ),
      ),
      [address.pool, user, allocation.key, allocation.node].map(cell => el("td", {class: "long"}, cell)),
      el("td", {}, allocation.since ? age((Date.now() - Date.parse(allocation.since)) / 1000) : ""),
    );
  }
}
