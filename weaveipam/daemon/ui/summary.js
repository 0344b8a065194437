// The top of the page: the verdict, current problems and activity, and the totals.

import {Rows, el, get} from "./dom.js";
import {Problems} from "./problems.js";
import {isMember, quorumOf, sentences} from "./story.js";
import {clock, count, noun} from "./words.js";

function total([name, value, remark]) {
  return el("div", {}, el("dt", {}, name), el("dd", {}, value), el("dd", {class: "remark"}, remark));
}

export class Summary {
  constructor() {
    this.story = new Problems(get("story"));
    this.totals = new Rows(get("totals"), total);
  }

  // `trouble` is a sentence if the page may not show the present. `answered` is the time of the oldest data.
  show(model, trouble, answered) {
    const there = model.members.filter(isMember);
    const story = [...(trouble ? [trouble] : []), ...sentences(model)];
    this.story.show(story);
    get("title").textContent = there.length ? noun(there.length, "member") : "Waiting for the daemon";
    const verdict = get("verdict"),
      [level, text] = trouble?.isStale ? ["warn", "unknown"] : judged(story, model);
    verdict.hidden = !there.length;
    verdict.className = `verdict ${level}`;
    verdict.textContent = text;
    document.title = there.length ? `${text}: weaveipam` : "weaveipam";
    const me = model.members.find(member => member.self);
    const when = trouble?.isStale ? "last known state at" : "updated";
    get("asked").textContent = me ? `weaveipam on ${me.name}, ${when} ${clock(answered)}` : "weaveipam";
    this.totals.show(
      totals(there, quorumOf(model), model.counts),
      ([name]) => name,
      tile => tile.join(),
    );
  }
}

function judged(story, {check, decisions, counted}) {
  const problems = story.reduce((sum, {level, findings}) => sum + (findings ?? Number(level === "bad")), 0);
  if (story.some(sentence => sentence.level === "bad")) return ["bad", noun(problems, "problem")];
  if (story.some(sentence => sentence.level === "warn")) return ["warn", "needs attention"];
  return check && decisions && counted ? ["good", "healthy"] : ["pending", "checking"];
}

function totals(members, quorum, counts) {
  const alive = members.filter(member => member.state === "alive").length;
  const tiles = [["reachable nodes", `${count(alive)} of ${count(members.length)}`, ""]];
  if (quorum) {
    const electors = `${quorum.reachable} of ${noun(quorum.electors, "elector")}`;
    tiles.push(["quorum", quorum.isLost ? "lost" : "ok", electors]);
  }
  for (const family of [4, 6]) {
    const pools = counts.filter(pool => pool.family === family);
    const [used, free, size] = ["used", "free", "size"].map(part =>
      pools.reduce((sum, pool) => sum + pool[part], 0),
    );
    if (!size) continue;
    const bound = pools.some(pool => pool.unreachable) ? "at least " : "";
    tiles.push([`IPv${family} in all pools`, `${bound}${count(used)} used`, `${count(free)} free`]);
  }
  return tiles;
}
