// The viewer's permits, and the changes that outdate the page. The journal does not record these requests.

import { credential, request } from "./api.js";

/** @import { Session } from "./api.js" */

/**
 * @param {AbortSignal} [signal]
 * @returns {Promise<Session>}
 */
export async function readSession(signal) {
  return (await request("/session", {}, { signal })).json();
}

/**
 * Reports each change while the tab is visible, until the login ends. Not every view has live updates.
 * @param {Session} first
 * @param {{ onErasure: () => void, onPermits: (latest: Session) => void }} listeners
 */
export async function watchSession(first, { onErasure, onPermits }) {
  // One node of a fleet may lag behind another, so an old mark can return.
  const marks = new Set([first.erasure_mark]);
  let permits = permitsOf(first);
  let wake = () => {};
  document.addEventListener("visibilitychange", () => wake());
  while (credential.get()) {
    await new Promise(resolve => {
      wake = () => resolve(undefined);
      setTimeout(wake, INTERVAL);
    });
    const latest = document.hidden ? undefined : await readSession(AbortSignal.timeout(TIMEOUT)).catch(() => undefined);
    if (!latest) continue;
    const isErased = !marks.has(latest.erasure_mark);
    marks.add(latest.erasure_mark);
    if (permitsOf(latest) !== permits) onPermits(latest);
    else if (isErased) onErasure();
    permits = permitsOf(latest);
  }
}

/** @param {Session} session */
function permitsOf({ apis }) {
  return JSON.stringify(apis.map(({ base, views }) => [base, views]));
}

const INTERVAL = 3000;
const TIMEOUT = 20_000;
