// What the cluster is doing, in sentences. Each has a level: bad, warn or news.

import {count, duration, names, noun} from "./words.js";

const TOGETHER_S = 15;
const FULL = 0.9;
const REMOVAL_RISK = "Warning: removing a node whose pods are still running causes duplicate IPs.";
const REMOVAL = /(weaveipam peer remove|kubectl delete node) .*/;

export const isMember = member => !member.removed && !member.closed && member.state !== "left";
export const isSilent = member => !member.removed && (member.state === "suspect" || member.state === "dead");
export const isSame = (a, b) => a.name === b.name && a.incarnation === b.incarnation;

// Counts the electors as the daemon does: of two equal halves, the one with the first elector has the quorum.
export function quorumOf({members = [], electors = []}) {
  if (!members.length || !electors.length) return null;
  const running = members.filter(member => member.state === "alive" || member.state === "suspect");
  const reachable = electors.filter(elector => running.some(member => isSame(elector, member)));
  const isLost = 2 * reachable.length + (reachable[0] === electors[0]) <= electors.length;
  return {electors: electors.length, reachable: reachable.length, isLost};
}

export function sentences(model) {
  const {members = [], decisions, counts = [], pools = [], check, unanswered = []} = model;
  const {findings = [], problems = []} = check ?? {};
  const explained = new Set(findings.filter(({kind}) => kind === "no-answer").flatMap(({nodes}) => nodes));
  const quorum = quorumOf(model);
  // The members and the quorum are read more often than the problems, so they have their own sentences.
  const isShown = ({kind, nodes}) =>
    kind === "no-answer" ? nodes.some(node => explained.has(node)) : !TOLD.includes(kind);
  return [
    ...lostQuorum(quorum),
    ...removals(decisions, members),
    ...silences(members, decisions, unanswered, explained, counts),
    ...reported(problems.filter(isShown)),
    ...earlierIdentities(unanswered.filter(member => !explained.has(member.name)), counts),
    ...states(check?.members ?? []),
    ...fills(counts, pools, problems),
    ...refusals(members, unanswered),
  ]
    .sort((a, b) => LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level))
    .map(withoutRepeatedAdvice)
    .map(withRemovalWarning);
}

function lostQuorum(quorum) {
  if (!quorum?.isLost) return [];
  const text = `No quorum: ${quorum.reachable} of ${noun(quorum.electors, "elector")} reachable.`;
  const more = "Pools cannot be changed, and new nodes cannot join. Nodes still allocate their addresses.";
  return [{key: "quorum", level: "bad", text, more}];
}

// A command that removes a node is never shown without its risk.
function withRemovalWarning(sentence) {
  const shown = [sentence.text, sentence.more, sentence.cure, sentence.command].join(" ");
  if (!REMOVAL.test(shown) || shown.includes("duplicate IP")) return sentence;
  return {...sentence, warning: REMOVAL_RISK};
}

// One command removes all silent members, so only the first sentence shows it.
function withoutRepeatedAdvice(sentence, place, all) {
  const isRepeated = sentence.command && all.findIndex(other => other.command === sentence.command) < place;
  return isRepeated ? {key: sentence.key, level: sentence.level, text: sentence.text} : sentence;
}

const LEVELS = ["bad", "warn", "news"];

function removals(decisions, members) {
  const closed = decisions?.closed ?? [],
    isClosed = peer => closed.some(other => other.incarnation === peer.incarnation);
  const leaving = decisions?.fenced.filter(peer => !isClosed(peer)).map(peer => peer.name) ?? [];
  const left = new Set(members.filter(member => member.state === "left").map(member => member.incarnation));
  const owners = closed.filter(peer => !left.has(peer.incarnation));
  const told = owners.length ? [freeing(owners, decisions)] : [];
  if (decisions?.stalled) told.push({level: "warn", text: "A change is blocked.", more: decisions.stalled});
  if (!leaving.length)
    return decisions?.busy && !told.length ? [{level: "news", text: pending(decisions)}] : told;
  const waits = decisions.awaited.length ? ` Waiting for ${names(decisions.awaited)}.` : "";
  const text = `${names(leaving)} ${are(leaving)} being removed.${waits}`;
  return [{key: "removal", level: "warn", text, more: decisions.detail}, ...told];
}

function freeing(closed, {awaited}) {
  const when = awaited.length ? `after a response from ${names(awaited)}` : "shortly";
  return {
    level: "warn",
    text: `The removal of ${names(closed.map(peer => peer.name))} is decided.`,
    more: `The addresses will be freed ${when}. Nothing else is blocked.`,
  };
}

function pending(decisions) {
  const waits = decisions.awaited.length ? ` Waiting for ${names(decisions.awaited)}.` : "";
  return `A change is in progress.${waits}`;
}

const ended = text => (/[.?!]$/.test(text) ? text : text + ".");
const asSentence = why =>
  /^(waits|transfers|has) /.test(why) ? `It ${why}` : why[0].toUpperCase() + why.slice(1);
const are = list => (list.length === 1 ? "is" : "are");

// Members that fell silent together are probably behind a cut. A single one is probably down.
function silences(members, decisions, unanswered, explained, counts) {
  const removing = new Set(decisions?.fenced.map(peer => peer.incarnation));
  const silent = members.filter(member => isSilent(member) && !removing.has(member.incarnation));
  const there = members.filter(isMember);
  const others = silent.filter(member => !explained.has(member.name));
  const told = together(others).map(group => silence(group, unanswered, counts));
  if (2 * silent.length > there.length) {
    const heard = there.length - silent.length;
    told.unshift({
      level: "bad",
      text:
        `This node can reach only ${count(heard)} of ${noun(there.length, "member")},` +
        " including itself. It may be isolated by a network partition.",
    });
  }
  return told;
}

// Groups of members whose states began at about the same time, the oldest first.
export function together(members) {
  const groups = [];
  for (const member of [...members].sort((a, b) => b.seconds_in_state - a.seconds_in_state)) {
    const group = groups.at(-1);
    if (group && group[0].seconds_in_state - member.seconds_in_state < TOGETHER_S) group.push(member);
    else groups.push([member]);
  }
  return groups;
}

function silence(group, unanswered, counts) {
  const which = group.map(member => member.name),
    key = `silent ${group.map(member => member.incarnation).sort()[0]}`,
    ago = duration(group[0].seconds_in_state);
  if (group.length > 1) {
    return {
      key,
      level: "bad",
      text: `${names(which)} became unreachable at the same time, ${ago} ago.`,
      more: "This suggests a network partition, during which each side allocates from its own addresses.",
    };
  }
  const [member] = group,
    text = `${member.name} has been unreachable for ${ago}.`;
  if (member.state === "suspect") return {key, level: "warn", text};
  const advice = unanswered.find(other => other.incarnation === member.incarnation)?.advice;
  return {key, level: "bad", text, ...advised(stranded("Other nodes cannot", counts), advice)};
}

// Names the pools in which the daemon counts unreachable addresses, because a Service pool's stay usable.
function stranded(who, counts) {
  const pools = [...new Set(counts.filter(pool => pool.unreachable).map(pool => pool.name))];
  if (!pools.length) return "";
  return `${who} allocate its addresses in the ${pools.length > 1 ? "pools" : "pool"} ${names(pools)}.`;
}

// Their daemons may run, so the table of members does not have them.
function earlierIdentities(unanswered, counts) {
  const earlier = unanswered.filter(member => member.earlier && !member.closed);
  if (!earlier.length) return [];
  const text = `An earlier identity of ${names(earlier.map(member => member.name))} was never removed.`;
  return [{level: "warn", text, ...advised(stranded("No node can", counts), earlier[0].advice)}];
}

// A sentence and the advice of the daemon. The command at its end is set apart, so that it can be copied.
function advised(sentence, advice) {
  if (!advice) return {more: sentence};
  const command = advice.match(REMOVAL)?.[0];
  if (!command) return {more: `${sentence} What to do: ${ended(advice)}`};
  return {more: `${sentence} What to do: ${advice.slice(0, -command.length).trimEnd()}:`, command};
}

function states(members) {
  const by = Map.groupBy?.(members, member => member.state) ?? grouped(members, member => member.state);
  return [...by]
    .filter(([state]) => state !== "ready")
    .map(([state, some]) => {
      const which = some.map(member => member.name),
        why = some.length === 1 ? some[0].why_not_ready : "";
      if (state !== "leaving")
        return {level: "warn", text: ended(`${names(which)} ${are(which)} not ready: ${why || state}`)};
      return {
        level: "warn",
        text:
          `${names(which)} ${are(which)} leaving, and transferring ` +
          `${some.length === 1 ? "its" : "their"} addresses to other nodes.`,
        more: why && ended(asSentence(why)),
      };
    });
}

export function grouped(items, keyOf) {
  const found = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!found.has(key)) found.set(key, []);
    found.get(key).push(item);
  }
  return found;
}

function fills(counts, pools, problems) {
  const off = new Set(pools.filter(pool => pool.disabled).map(pool => pool.name)),
    reportedFull = new Set(problems.filter(({kind}) => kind === "pool-full").map(({subject}) => subject)),
    told = [],
    nearly = [];
  for (const pool of counts) {
    const name = `Pool ${pool.name}${several(counts, pool) ? ` (IPv${pool.family})` : ""}`;
    if (off.has(pool.name)) {
      if (pool.used)
        told.push({
          level: "news",
          text:
            `${name} is disabled. ${noun(pool.used, "address", "addresses")}` +
            ` ${pool.used === 1 ? "is" : "are"} still in use.`,
        });
    } else if (pool.size && !pool.free) {
      const text = `${name} has no free address${pool.unreachable ? " on a reachable node" : ""}.`;
      if (!reportedFull.has(pool.name)) told.push({level: "news", text});
    } else if (pool.used >= FULL * pool.size) {
      nearly.push({
        name: pool.name,
        text: `${name} is nearly full: ` + `${noun(pool.free, "address is", "addresses are")} free.`,
      });
    }
  }
  const all = [...new Set(nearly.map(pool => pool.name))];
  if (all.length < 4) return [...told, ...nearly.map(({text}) => ({level: "warn", text}))];
  return [...told, {level: "warn", text: `${count(all.length)} pools are nearly full: ${names(all)}.`}];
}

export const several = (counts, pool) => counts.some(other => other.name === pool.name && other !== pool);

// Members that run, and did not answer the last request for the counts.
function refusals(members, unanswered) {
  const silent = new Set(members.filter(isSilent).map(member => member.name));
  const others = unanswered.filter(member => !silent.has(member.name) && member.state === "alive");
  if (!others.length) return [];
  return [
    {level: "warn", text: `The counts omit ${names(others.map(member => member.name))}: ${others[0].why}.`},
  ];
}

const TOLD = ["not-ready", "owner-away", "no-quorum"]; // kinds that other sentences are about
const LEVEL_OF = {critical: "bad", warning: "warn", info: "news"};
const OF_A_KIND = 3; // each node of a large cluster can have its own sentence

// The findings of a description, as sentences.
export const findings = problems => reported(problems).map(withRemovalWarning);

// Only the steps have commands, because the summary can quote users.
function reported(problems) {
  return [...grouped(problems, ({kind}) => kind).values()].flatMap(alike => {
    const told = alike.slice(0, OF_A_KIND).map((problem, place) => {
      const {kind, subject, severity, summary, steps, nodes} = problem;
      return {
        key: `${kind} ${subject} ${alike.slice(0, place).filter(other => other.subject === subject).length}`,
        level: LEVEL_OF[severity] ?? "bad",
        text: ended(summary),
        more: nodes.length ? `${nodes.length === 1 ? "Node" : "Nodes"}: ${names(nodes)}.` : "",
        services: servicesOf([problem]),
        cure: steps.join(" "),
        findings: 1,
      };
    });
    const rest = alike.slice(OF_A_KIND);
    if (!rest.length) return told;
    const others = {
      key: `more ${alike[0].kind}`,
      level: told[0].level,
      text: `${count(rest.length)} more like this.`,
      others: rest.map(({summary}) => ended(summary)),
      services: servicesOf(rest),
      findings: rest.length,
    };
    return [...told, others];
  });
}

// A summary names only the first few.
const servicesOf = problems => [...new Set(problems.flatMap(({services = []}) => services))];
