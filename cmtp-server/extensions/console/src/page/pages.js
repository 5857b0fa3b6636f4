// The pages of calls to one API or to several, in one order. Each request is a look at one API.

import { request } from "./api.js";

/** @import { Api, Call, MissingNode } from "./api.js" */

export class Pages {
  /** Calls that wait until the other APIs have been searched as far back. @type {Call[]} */
  held = [];

  /** @param {Api[]} apis */
  constructor(apis) {
    this.sources = apis.map(api => ({ api, cursor: /** @type {string | null} */ (""), reached: NOW, erased: 0, damaged: 0, unsearched: 0 }));
  }

  /** The APIs that may have older calls. The one that has been searched the least is first. */
  get unfinished() {
    return this.sources.filter(it => it.cursor !== null).sort((left, right) => Number(left.reached < right.reached) - Number(left.reached > right.reached));
  }

  get isDone() {
    return this.unfinished.length === 0;
  }

  /** The time back to which all APIs have been searched, if it is known. */
  get reached() {
    const time = this.unfinished[0]?.reached;
    return time === NOW ? undefined : time;
  }

  /**
   * The number of unreadable calls. Their API is unknown, so each API's search counts them.
   * @param {"erased" | "damaged"} kind
   */
  count(kind) {
    return Math.max(...this.sources.map(it => it[kind]));
  }

  /** The number of calls that were not fully searched. */
  get unsearched() {
    return this.sources.reduce((sum, it) => sum + it.unsearched, 0);
  }

  /**
   * Returns the next page. No call that a later page has is newer than its calls.
   * @param {Record<string, string>} query
   * @param {AbortSignal} signal
   * @returns {Promise<{ calls: Call[], unsearched: Call[], live?: string, expired_before?: string, notes?: string[], scan_reason?: string, missing_nodes?: MissingNode[] }>}
   */
  async next(query, signal) {
    const [source] = this.unfinished;
    const page = await (await request(`${source.api.base}/calls`, { ...query, cursor: source.cursor ?? "" }, { signal })).json();
    const isFirst = source.cursor === "";
    source.cursor = page.cursor;
    source.reached = page.searched_until ?? source.reached;
    source.erased += page.erased ?? 0;
    source.damaged += page.damaged;
    source.unsearched += page.unsearched_count ?? 0;
    if (this.sources.length === 1) return { ...page, live: isFirst ? page.live : undefined };
    for (const call of [...page.calls, ...page.unsearched]) call.api = source.api.name;
    const all = [...this.held, ...page.calls];
    const limit = this.unfinished[0]?.reached ?? "";
    this.held = all.filter(call => call.time < limit);
    // A browser opens only six connections to a host, which live updates of each API would use up.
    return { ...page, calls: all.filter(call => call.time >= limit), live: undefined };
  }
}

/** Sorts after every time. */
const NOW = "now";
