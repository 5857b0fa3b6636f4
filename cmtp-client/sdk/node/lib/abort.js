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

/** @this {AbortSignal} */
function dispatch() {
  listenersOf.get(this)?.forEach((listener) => listener());
}

/** @type {WeakMap<AbortSignal, Set<() => void>>} */
const listenersOf = new WeakMap();
