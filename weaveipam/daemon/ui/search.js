// Asks the daemon to describe what was typed or clicked, and shows the response above the rest of the page.

import {
  addressTable,
  earlierTable,
  factList,
  findingList,
  isGroup,
  kindName,
  matchList,
} from "./description.js";
import {el, get} from "./dom.js";
import {ask, describePath} from "./feed.js";
import {past} from "./past.js";
import {clock} from "./words.js";

export class Search {
  // `wanted` is called with a text and its kind, which is empty for a search.
  // `mapButton` is called with a row of a description, and returns a button for the map, or null.
  constructor(wanted, mapButton) {
    Object.assign(this, {wanted, mapButton, text: "", kind: "", asking: null});
    this.input = get("find");
    this.box = get("found");
    get("search").addEventListener("submit", event => {
      event.preventDefault();
      this.open(this.input.value.trim(), "");
    });
    this.input.addEventListener("input", () => {
      if (!this.input.value) wanted("", "");
    });
    document.addEventListener("click", ({target}) => {
      const {name, kind} = target.closest("[data-kind]")?.dataset ?? {};
      if (!kind) return;
      this.open(name, kind);
      this.box.focus({preventScroll: true});
    });
  }

  // Shows a description, and refreshes it if it is already shown.
  open(text, kind) {
    if (text && text === this.text && kind === this.kind) this.load();
    else this.wanted(text, kind);
    scrollTo(0, 0);
  }

  find(text, kind) {
    if (text === this.text && kind === this.kind) return;
    Object.assign(this, {text, kind});
    this.input.value = text;
    this.box.hidden = !text;
    this.asking?.abort();
    this.box.replaceChildren(el("p", {class: "note"}, `Searching for ${text} …`));
    if (text) this.load();
  }

  async load(all = false) {
    this.asking?.abort();
    const {signal} = (this.asking = new AbortController());
    let parts;
    try {
      parts = this.tell(await ask(describePath(this.text, this.kind, all), signal));
    } catch (error) {
      parts = [el("p", {}, error.message)];
    }
    if (signal.aborted) return;
    const close = {type: "button", class: "close", "aria-label": "Close", onclick: () => this.wanted("", "")};
    this.box.replaceChildren(el("button", close, "×"), ...parts.filter(Boolean));
  }

  tell(description) {
    const {subject, matches, addresses, earlier, more, missing, findings} = description;
    const rest = [
      more && el("button", {type: "button", class: "copy", onclick: () => this.load(true)}, "Show all"),
      ...missing.map(sentence => el("p", {class: "incomplete"}, sentence)),
      findings.length && findingList(findings),
    ];
    if (!subject) return [heading("matches for", this.text), matchList(matches), ...rest];
    const onMap = subject.kind === "address" && addresses.length > 0 && this.mapButton(addresses[0]);
    return [
      heading(kindName(subject.kind), subject.name, onMap),
      factList(description),
      addresses.length && addressTable(description),
      !isGroup(subject) && past(subject.name, earlier.length > 0 && earlierTable(earlier)),
      ...rest,
    ];
  }
}

// A description is not refreshed as the rest of the page is, so it has its own time.
function heading(kind, name, button) {
  const title = el("h2", {}, el("span", {class: "kind"}, kind), " ", name);
  return el("div", {class: "head"}, title, el("time", {}, `as of ${clock(Date.now())}`), button);
}
