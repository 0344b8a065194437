// Asks the daemon to describe what was typed or clicked, and shows the response above the rest of the page.

import {
  addressTable,
  earlierTable,
  factList,
  isGroup,
  kindName,
  matchList,
} from "./description.js";
import {el, get, replaceChanged} from "./dom.js";
import {ask, describePath, explain} from "./feed.js";
import {past} from "./past.js";
import {Problems} from "./problems.js";
import {findings as sentencesOf} from "./story.js";
import {clock} from "./words.js";

export class Search {
  // `wanted` is called with a text, its kind, which is empty for a search, and "true" to show all rows.
  // `mapButton` is called with a row of a description, and returns a button for the map, or null.
  constructor(wanted, mapButton) {
    Object.assign(this, {wanted, mapButton, text: "", kind: "", all: "", asking: null, shown: null});
    this.input = get("find");
    this.box = get("found");
    this.findings = el("ul", {class: "problems", "aria-label": "Findings"});
    this.problems = new Problems(this.findings);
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

  find({find: text, kind, all}) {
    if (text === this.text && kind === this.kind && all === this.all) return;
    Object.assign(this, {text, kind, all, shown: null});
    this.input.value = text;
    this.box.hidden = !text;
    this.asking?.abort();
    this.box.replaceChildren(el("p", {class: "note"}, `Searching for ${text} …`));
    if (text) this.load();
  }

  refresh() {
    if (this.shown && !document.hidden) this.load();
  }

  async load() {
    this.asking?.abort();
    const {signal} = (this.asking = new AbortController());
    let shown;
    try {
      shown = {description: await ask(describePath(this.text, this.kind, this.all), signal), at: Date.now()};
    } catch (error) {
      shown = {error};
    }
    if (signal.aborted) return;
    this.shown = shown;
    this.redraw();
  }

  redraw() {
    if (!this.shown) return;
    const {description, at, error} = this.shown;
    const parts = error ? [el("p", {}, explain(error))] : this.tell(description);
    const close = {type: "button", class: "close", "aria-label": "Close", onclick: () => this.wanted("", "")};
    replaceChanged(this.box, [el("button", close, "×"), ...parts.filter(Boolean)]);
    if (!error) this.box.querySelector("time").textContent = `as of ${clock(at)}`;
  }

  tell(description) {
    const {subject, matches, addresses, earlier, more, missing, findings} = description;
    this.problems.show(sentencesOf(findings));
    const onclick = () => this.wanted(this.text, this.kind, "true");
    const rest = [
      more && el("button", {type: "button", class: "copy", onclick}, "Show all"),
      ...missing.map(sentence => el("p", {class: "incomplete"}, sentence)),
      findings.length && this.findings,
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

// A description is refreshed less often than the rest of the page, so it has its own time.
function heading(kind, name, button) {
  const title = el("h2", {}, el("span", {class: "kind"}, kind), " ", name);
  return el("div", {class: "head"}, title, el("time"), button);
}
