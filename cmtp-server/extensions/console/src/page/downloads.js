// The CSV file and the ZIP file of the calls that the form selects, and the sentence that says what they will have.

import { ApiError, download } from "./api.js";
import { make, one, showNotice, whileBusy } from "./elements.js";
import { commit, readFilters } from "./filters.js";
import { describePeriod, nameOfPeriod } from "./period.js";
import { nameOf } from "./row.js";
import { ALL, OTHER, currentTrace, isLooks, queryOf } from "./view.js";

/** @import { Api } from "./api.js" */
/** @import { Filters } from "./view.js" */

/**
 * @param {Api} api
 * @param {string} viewer
 */
export function showDownloads(api, viewer) {
  /** @param {string} button @param {string} view @param {Record<string, string>} format @param {string} extension */
  const offer = (button, view, format, extension) => {
    one(button).hidden = api.name === ALL || Boolean(currentTrace()) || !api.views.includes(view) || !api.views.includes("calls");
    one(button).onclick = () => {
      const filters = commit();
      if (filters) whileBusy(one(button), () => downloadAll(`${api.base}/${view}`, { ...queryOf(filters), ...format }, `${fileName(api, viewer, filters)}_${view}.${extension}`));
    };
  };
  offer("#csv", "calls", { format: "csv" }, "csv");
  offer("#zip", "proofs", {}, "zip");
  one("#holds").hidden = one("#csv").hidden;
  one("#filters").oninput = () => showContent(api, viewer);
  showContent(api, viewer);
}

/**
 * @param {Api} api
 * @param {string} viewer
 */
function showContent(api, viewer) {
  let filters;
  try {
    filters = readFilters();
  } catch {
    return one("#holds").replaceChildren("Downloads need complete filters.");
  }
  const user = api.own ? viewer : filters.user;
  const further = [
    filters.id && `the ID ${filters.id}`,
    filters.text && `the words ${filters.text}`,
    filters.status && `the status ${filters.status}`,
    filters.method && `the method ${filters.method}`,
    filters.path && `the ${api.name === OTHER ? "target" : "path"} ${filters.path}`,
  ].filter(Boolean).join(", ");
  one("#holds").replaceChildren(`A download will have the ${isLooks(api.name) ? "requests" : "calls"} of `, make("b", {}, make("bdi", {}, user ? nameOf(user) : "all users")),
    ` ${describePeriod(filters)}`, ...(further ? [", with ", make("bdi", {}, further)] : []), ".");
}

/**
 * Returns a name such as `orders_api_key-acme_from-2026-03-before-2026-04`. A search may have personal data.
 * @param {Api} api
 * @param {string} viewer
 * @param {Filters} filters
 */
function fileName(api, viewer, { user, since, until, ...further }) {
  const parts = [api.name.replace(/^_/, ""), nameOf(api.own ? viewer : user) || "all-users", nameOfPeriod({ since, until })];
  if (Object.values(further).some(Boolean)) parts.push("filtered");
  return parts.map(part => part.replace(/[^\p{L}\p{N}_.@-]+/gu, "-").slice(0, PART_MAX)).join("_");
}

/**
 * Downloads the selection. If a fleet lacks the calls of a node, it saves the rest, and says so.
 * @param {string} path
 * @param {Record<string, string>} query
 * @param {string} name
 */
async function downloadAll(path, query, name) {
  try {
    await download(path, query, name);
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 409)) throw error;
    await download(path, { ...query, partial: "true" }, name);
    showNotice("The file may lack the calls to some nodes. Its last rows name those nodes.");
  }
}

/** A DID has 56 characters. */
const PART_MAX = 64;
