import { CmtpError } from "./shared/errors.js";

/**
 * Downloads and compiles WebAssembly.
 * @param {URL} url
 */
export async function compile(url) {
  try {
    const response = await fetch(url);
    if (!response.ok) throw new Error(`the status is ${response.status}`);
    // Browsers stream only this type, which some servers do not know.
    const canStream = response.headers.get("content-type") === "application/wasm";
    return await (canStream ? WebAssembly.compileStreaming(response) : WebAssembly.compile(await response.arrayBuffer()));
  } catch (cause) {
    const advice = "check that the server has this file, and that the page's Content-Security-Policy has 'wasm-unsafe-eval'";
    throw Object.assign(new CmtpError(`can't load ${url}: ${cause instanceof Error ? cause.message : cause}; ${advice}`), { cause });
  }
}

/**
 * Returns a function that runs `load` until it has succeeded once.
 * @template T
 * @param {() => Promise<T>} load
 */
export function once(load) {
  /** @type {Promise<T> | undefined} */
  let loading;
  return () =>
    (loading ??= load().catch((error) => {
      loading = undefined;
      throw error;
    }));
}
