// The notes above the list, on the calls that it may lack.

import { count, isAbort, link, make, message, moment, one, sentence } from "./elements.js";
import { Pages } from "./pages.js";
import { row } from "./row.js";
import { currentView, isLooks, queryOf } from "./view.js";

/** @import { Api, MissingNode } from "./api.js" */
/** @import { Filters } from "./view.js" */

/** The notes for one set of filters, until `signal`. */
export class Notes {
  unsearched = 0;
  erased = 0;
  damaged = 0;
  expiredBefore = "";
  /** Clauses on calls that no search can find. @type {string[]} */
  clauses = [];
  /** The nodes of a fleet whose calls may be missing. @type {Map<number, MissingNode>} */
  missing = new Map();
  /** The number of new calls that the list lacks. */
  omitted = 0;
  /** Whether older calls have not been searched yet, so that the numbers may grow. */
  isPartial = false;
  /** The numbers that are shown. */
  shown = "";

  /**
   * @param {Api[]} apis
   * @param {Filters} filters
   * @param {AbortSignal} signal
   */
  constructor(apis, filters, signal) {
    this.hasErrors = /^[45]/.test(filters.status);
    this.hasText = Boolean(filters.text);
    const details = /** @type {HTMLDetailsElement} */ (one("#unsearched"));
    details.open = false;
    details.ontoggle = () => {
      one("#unsearched ul").replaceChildren();
      const closed = new AbortController();
      details.addEventListener("toggle", () => closed.abort(), { once: true });
      if (details.open) listUnsearched(new Pages(apis), filters, AbortSignal.any([signal, closed.signal]));
    };
    this.show();
  }

  /** Whether calls may match that the list lacks. */
  get hasGaps() {
    return this.unsearched + this.erased + this.damaged + this.missing.size > 0;
  }

  show() {
    const state = [this.unsearched, this.erased, this.damaged, this.omitted, this.isPartial, this.expiredBefore, this.clauses, [...this.missing.keys()]].join();
    if (state === this.shown) return;
    this.shown = state;
    const note = (/** @type {string} */ tone, /** @type {(Node | string)[]} */ ...content) => make("p", { className: `note ${tone}` }, ...content);
    const number = (/** @type {number} */ amount, /** @type {string} */ noun) => `${this.isPartial ? "At least " : ""}${count(amount, noun)}`;
    const clauses = [[this.erased > 0, ERASED], [this.hasText && this.isPartial, PARTIAL], [this.hasErrors, UNRECORDED]].flatMap(([applies, clause]) => (applies ? [String(clause)] : []));
    one("#notes").replaceChildren(
      ...(this.omitted > 0 ? [note("open", `${count(this.omitted, "new call")} not shown. `, link("Refresh", () => location.reload()))] : []),
      ...[...this.missing.values()].map(node => note("open", `Calls to the node ${node.name} may be missing here, in the chart and in downloads, because ${ABSENCES.get(node.reason)}.`)),
      ...(this.damaged > 0 ? [note("open", `${number(this.damaged, "damaged call")} of any API may match too. Tell the node's operator.`)] : []),
      ...(this.expiredBefore ? [note("plain", `Calls before ${moment(this.expiredBefore)} may have expired.`)] : []),
      ...[...this.clauses, ...clauses].map(clause => note("plain", sentence(clause))),
    );
    one("#unsearched").hidden = this.unsearched === 0;
    one("#unsearched summary").textContent = isLooks(currentView().api)
      ? `${number(this.unsearched, "download")} may have included these calls too`
      : `${number(this.unsearched, "call")} could not be fully searched, and may match too. Downloads omit such calls`;
  }
}

/**
 * Lists further calls that were not fully searched, each with its reason.
 * @param {Pages} pages
 * @param {Filters} filters
 * @param {AbortSignal} signal
 */
async function listUnsearched(pages, filters, signal) {
  const end = make("li", { className: "more" }, "Searching…");
  one("#unsearched ul").append(end);
  const more = (/** @type {string} */ label) => link(label, () => {
    end.remove();
    listUnsearched(pages, filters, signal);
  });
  try {
    for (let listed = 0; listed < PAGE && !pages.isDone;) {
      const { unsearched } = await pages.next({ ...queryOf(filters), unsearched: "only", limit: String(PAGE) }, signal);
      listed += unsearched.length;
      for (const call of unsearched) {
        const item = row(call);
        const label = [".line", ".user"].map(part => item.querySelector(part)?.textContent).join(" · ");
        end.before(make("li", {}, `${moment(call.time)} `, make("a", { href: item.querySelector("a")?.href ?? "" }, label), `: ${call.reason}`));
      }
    }
    if (pages.isDone) end.remove();
    else end.replaceChildren(more("Show more"));
  } catch (error) {
    if (!isAbort(error)) end.replaceChildren(`${message(error)} `, more("Try again"));
  }
}

export const MASKED = "each * replaces a byte of a password or a token";
export const UNRECORDED = "requests that were rejected without a journal entry are missing, such as those over a rate limit (429) or without a valid credential (401)";
// The API and the user of such a call are unknown, so a number would count other customers' calls.
const ERASED = "erased and expired calls are never listed";
const PARTIAL = "older calls have not been searched yet. A download covers them too, and its last rows count the calls that it omits";
const ABSENCES = new Map([
  ["lost", "it was lost"],
  ["revoked", "it was revoked"],
  ["silent", "it has stopped reporting"],
  ["trouble", "it is late with its archive, or reports trouble"],
  ["damaged", "its archive is damaged"],
]);
const PAGE = 50;
