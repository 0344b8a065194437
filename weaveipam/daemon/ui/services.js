// The Services of a pool, in a table that begins with those that need attention.

import {familyOf} from "./addresses.js";
import {Rows, el, get} from "./dom.js";
import {grouped} from "./story.js";
import {TROUBLES, link, links, nodeLinks, stateOf} from "./uses.js";
import {count} from "./words.js";

const SHOWN = 100,
  FILTER_FROM = 12; // the table scrolls if it has more rows

export class Services {
  // `filtered` is called with the text of the filter.
  constructor(filtered) {
    this.all = false;
    this.table = new Rows(get("services"), row);
    this.filter = get("service-filter");
    this.filter.addEventListener("input", () => filtered(this.filter.value));
    get("more-services").addEventListener("click", () => {
      this.all = !this.all;
      this.show(...this.last);
    });
  }

  // `description` is that of the pool, or undefined until it has arrived.
  show(pool, description, wanted) {
    this.last = [pool, description, wanted];
    if (this.filter.value !== wanted) this.filter.value = wanted;
    const all = (description?.addresses ?? [])
      .filter(({address}) => !address || familyOf(address) === pool.family)
      .sort((a, b) => rank(a) - rank(b));
    const words = wanted.trim().toLowerCase();
    const matching = all.filter(use => searchable(use).includes(words));
    this.table.show(this.all ? matching : matching.slice(0, SHOWN), keyOf, JSON.stringify);

    if (get("services-pool").textContent !== pool.name)
      get("services-pool").replaceChildren(link("pool", pool.name));
    get("service-states").replaceChildren(...tally(all));
    this.filter.hidden = all.length < FILTER_FROM && !wanted;
    get("service-table").hidden = !matching.length;
    get("no-services").hidden = matching.length > 0;
    get("no-services").textContent = whyEmpty(description, all);
    get("services-missing").textContent = description?.missing.join(" ") ?? "";
    get("more-services").hidden = matching.length <= SHOWN;
    get("more-services").textContent = this.all ? `Show ${SHOWN}` : `Show all ${count(matching.length)}`;
  }
}

const rank = ({state}) => (TROUBLES.includes(state) ? TROUBLES.indexOf(state) : TROUBLES.length);
const namesOf = ({users}) => users.map(user => user.name);
const keyOf = use => use.address ?? namesOf(use).join();
const searchable = use => [use.address, ...namesOf(use), ...use.nodes, use.state].join(" ").toLowerCase();

function whyEmpty(description, all) {
  if (!description) return "Loading …";
  return all.length ? "No Service matches the filter." : "No Service uses this pool.";
}

// The number of Services in each state that needs attention. A Service with two addresses counts once.
function tally(uses) {
  const troubled = uses.filter(({state}) => TROUBLES.includes(state));
  return [...grouped(troubled, use => use.state)].map(([state, some]) =>
    el("span", {class: `state ${state}`}, `${count(new Set(some.flatMap(namesOf)).size)} ${state}`),
  );
}

function row(use) {
  return el(
    "tr",
    {class: `is-${use.state}`},
    el("td", {}, use.address && link("address", use.address)),
    el("td", {}, links(use.users)),
    el("td", {}, nodeLinks(use.nodes, use.node_count)),
    el("td", {}, stateOf(use, true)),
  );
}
