// Builds elements. Text stays text: nothing here parses markup.

const SVG = "http://www.w3.org/2000/svg",
  SHAPES = new Set(["svg", "g", "path", "line", "text", "rect"]);

// Attributes that begin with "on" are handlers; false, null and undefined leave an attribute out.
export function el(name, attributes = {}, ...children) {
  const made = SHAPES.has(name) ? document.createElementNS(SVG, name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === false || value == null) continue;
    if (key.startsWith("on")) made.addEventListener(key.slice(2), value);
    else made.setAttribute(key, value === true ? "" : value);
  }
  made.append(...children.flat().filter(child => child != null && child !== false));
  return made;
}

export const get = id => document.getElementById(id);

export function table(heads, rows) {
  const head = el("tr", {}, heads.map(text => el("th", {scope: "col"}, text)));
  return el("div", {class: "scroll"}, el("table", {}, el("thead", {}, head), el("tbody", {}, rows)));
}

// Keeps the element of each item as long as its signature stays, so that focus and selected text stay too.
export class Rows {
  // `update` changes an element in place, and returns it. Without it, a new one is built.
  constructor(parent, build, update = (_, item) => build(item)) {
    Object.assign(this, {parent, build, update});
    this.known = new Map();
  }

  show(items, keyOf, signatureOf) {
    const known = new Map(),
      focused = this.parent.contains(document.activeElement) && document.activeElement;
    const row = focused && [...this.known].find(([, {element}]) => element.contains(focused))?.[0];
    for (const item of items) {
      const key = keyOf(item),
        signature = signatureOf(item),
        before = this.known.get(key);
      const changed = () => (before ? this.update(before.element, item) : this.build(item));
      known.set(key, before?.signature === signature ? before : {signature, element: changed()});
    }
    this.known = known;
    const wanted = [...known.values()].map(row => row.element),
      there = this.parent.children;
    if (wanted.length !== there.length || wanted.some((element, place) => element !== there[place])) {
      this.parent.replaceChildren(...wanted);
      // Moved elements lose the focus, too.
      if (focused) (focused.isConnected ? focused : known.get(row)?.element)?.focus({preventScroll: true});
    }
  }
}

const builtAs = new WeakMap(); // an element's markup before the user changed anything

// Like `replaceChildren`, but keeps each child that was built alike, with its selection, focus and input.
export function replaceChanged(parent, children) {
  const old = new Map([...parent.children].map(child => [builtAs.get(child), child]));
  const hadFocus = parent.contains(document.activeElement);
  const wanted = children.map(child => {
    if (child.parentNode === parent) return child;
    builtAs.set(child, child.outerHTML);
    const kept = old.get(child.outerHTML);
    old.delete(child.outerHTML);
    return kept ?? child;
  });
  for (const child of [...parent.children]) if (!wanted.includes(child)) child.remove();
  for (const [place, child] of wanted.entries())
    if (parent.children[place] !== child) parent.insertBefore(child, parent.children[place] ?? null);
  if (hadFocus && !parent.contains(document.activeElement)) parent.focus({preventScroll: true});
}

// Under the pointer or the cursor.
export function tip(text, x, y) {
  const box = get("tip");
  box.hidden = !text;
  if (!text) return;
  box.textContent = text;
  const size = box.getBoundingClientRect();
  const beside = (at, long, room) => Math.max(at + 14 + long > room ? at - 14 - long : at + 14, 4) + "px";
  box.style.left = beside(x, size.width, innerWidth);
  box.style.top = beside(y, size.height, innerHeight);
}

export function copyButton(text) {
  return el(
    "button",
    {
      class: "copy",
      type: "button",
      onclick: event => {
        const button = event.currentTarget;
        navigator.clipboard?.writeText(text).then(() => {
          button.textContent = "Copied";
          setTimeout(() => {
            button.textContent = "Copy";
          }, 1500);
        });
      },
    },
    "Copy",
  );
}

// Returns the parts of a text, with an element for each command in backticks.
export function withCode(text) {
  return text.split(/`([^`]+)`/).map((part, place) => (place % 2 ? el("code", {}, part) : part));
}

export function command(text) {
  return el("div", {class: "command"}, el("code", {}, text), copyButton(text));
}
