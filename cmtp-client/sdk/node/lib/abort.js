/**
 * Calls `listener` when the signal aborts. Returns a function that removes it again.
 *
 * All operations share one event listener, because Node.js warns about more than ten on a signal.
 * @param {AbortSignal} signal
 * @param {() => void} listener
 */
export function onAbort(signal, listener) {
  const listeners = listenersOf.get(signal) ?? new Set();
  listenersOf.set(signal, listeners.add(listener));
  signal.addEventListener("abort", dispatch);
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) signal.removeEventListener("abort", dispatch);
  };
}

/**
 * Waits for a promise, or throws the signal's reason.
 * @template T
 * @param {Promise<T>} promise
 * @param {AbortSignal | undefined} signal
 * @returns {Promise<T>}
 */
export function untilAborted(promise, signal) {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const forget = onAbort(signal, () => reject(signal.reason));
    promise.finally(forget).then(resolve, reject);
  });
}

/** @this {AbortSignal} */
function dispatch() {
  listenersOf.get(this)?.forEach((listener) => listener());
}

/** @type {WeakMap<AbortSignal, Set<() => void>>} */
const listenersOf = new WeakMap();
