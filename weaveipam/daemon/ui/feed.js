// Asks the daemon again and again, and no more often than it can answer.

export class Refused extends Error {
  constructor(problem) {
    super(problem.detail ?? problem.title);
    this.problem = problem;
  }
}

const TIMEOUT_S = 20; // a connection through a port forward can hang permanently

// The answer of a route below /v1/. Throws Refused, or an error for `explain` if nothing answers in time.
export async function ask(path, cancelled) {
  const signal = AbortSignal.any([AbortSignal.timeout(1000 * TIMEOUT_S), cancelled].filter(Boolean));
  const answer = await fetch("v1/" + path, {cache: "no-store", signal});
  if (answer.status === 401) location.reload(); // the form to sign in is there
  const content = await answer.json();
  if (!answer.ok) throw new Refused(content);
  return content;
}

// The route that describes a name. Without `kind` it searches, and with `all` it shortens no list.
export function describePath(name, kind, all) {
  const query = new URLSearchParams({wait: 1, cached: true, ...(kind && {kind}), ...(all && {all})});
  return `cluster/describe/${encodeURIComponent(name)}?${query}`;
}

// The daemon should work at most this part of the time between two requests.
const SHARE = 0.1;
const SLOWDOWN_MAX = 3; // otherwise one stalled request would pause a feed for minutes
const RETRY_S = 5;
const LATE_S = 8;

export class Feed {
  // `path` may be a function, whose result can be null: nothing is asked then.
  constructor(path, every_s, take, failed) {
    Object.assign(this, {path, every_s, take, failed, timer: 0, asking: null, began: null, failure: null});
    this.answered = 0; // the time of the last response
  }

  // How long it has been waiting for an answer.
  get waits_s() {
    return this.began === null ? 0 : (performance.now() - this.began) / 1000;
  }

  // Asks now, and from then on by itself.
  async now() {
    clearTimeout(this.timer);
    this.asking?.abort();
    const mine = (this.asking = new AbortController()),
      began = performance.now();
    let wait_s = this.every_s;
    const path = typeof this.path === "function" ? this.path() : this.path;
    if (path === null) this.failure = null;
    try {
      if (path !== null && !document.hidden) {
        this.began = began;
        const answer = await ask(path, mine.signal);
        if (this.asking !== mine) return;
        this.failure = null;
        this.answered = Date.now();
        this.take(answer);
        const fair_s = (performance.now() - began) / 1000 / SHARE;
        wait_s = Math.min(Math.max(wait_s, fair_s), SLOWDOWN_MAX * wait_s);
      }
    } catch (error) {
      if (this.asking !== mine) return;
      this.failure = error;
      this.failed();
      wait_s = RETRY_S;
    }
    this.began = null;
    this.timer = setTimeout(() => this.now(), 1000 * wait_s);
  }
}

// What to tell the user about an error of `ask`. A TypeError means that there was no response at all.
export const explain = error =>
  error instanceof TypeError || error.name === "TimeoutError"
    ? "There is no response. Check the daemon, and any weaveipam ui or port forward in between."
    : error.message;

// Why the page may not show the present: a sentence with a level, or undefined.
// With `isStale`, nothing on the page can be trusted. `pulse` is the feed that is asked most often.
export function trouble(feeds, pulse) {
  const failures = feeds.map(feed => feed.failure).filter(Boolean);
  const lost = failures.find(error => !(error instanceof Refused) || error.problem.type === "unreachable");
  if (lost) return {level: "bad", text: "The daemon is unreachable.", more: explain(lost), isStale: true};
  const isStale = pulse.answered > 0 && !pulse.failure && Date.now() - pulse.answered > 1000 * LATE_S;
  if (isStale || feeds.some(feed => feed.waits_s > LATE_S))
    return {level: "bad", text: "The daemon is slow to respond.", isStale};
  return failures.length ? {level: "warn", text: failures[0].message} : undefined;
}
