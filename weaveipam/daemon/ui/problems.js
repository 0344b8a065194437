// A list of problems. Each takes one line, and opens to show its advice.

import {Rows, command, el, withCode} from "./dom.js";
import {links} from "./uses.js";

export class Problems {
  constructor(list) {
    this.rows = new Rows(list, build, update);
  }

  // A sentence whose text changes over time has a `key`, so that it stays open.
  show(sentences) {
    this.rows.show(sentences, sentence => sentence.key ?? sentence.text, JSON.stringify);
  }
}

const build = sentence =>
  update(el("li", {}, el("details", {}, el("summary"), el("div", {class: "advice"}))), sentence);

// Changes only what differs, so that the focus and selected text stay while a duration counts up.
function update(element, {level, text, more, others, services, cure, command: line, warning}) {
  const [summary, advice] = element.firstChild.children;
  const parts = [
    more && el("p", {}, more),
    others && el("div", {class: "others"}, others.map(other => el("p", {}, other))),
    services?.length && serviceList(services),
    cure && el("p", {}, "What to do: ", withCode(cure)),
    line && command(line),
    warning && el("p", {class: "risk"}, warning),
  ].filter(Boolean);
  element.className = parts.length ? level : `${level} plain`;
  summary.textContent = text;
  if (advice.textContent !== parts.map(part => part.textContent).join("")) advice.replaceChildren(...parts);
  return element;
}

function serviceList(services) {
  const label = services.length === 1 ? "Service: " : "Services: ";
  return el("p", {class: "others"}, label, links(services.map(name => ({kind: "service", name}))));
}
