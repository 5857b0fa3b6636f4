import type * as shared from "./shared/index.js";

export * from "./shared/index.js";

/**
 * Connects to the node at `cmtp://DID@HOST[:PORT]`, through a tunnel on its HTTPS listener.
 *
 * The caller is a key that the browser creates for this origin, and that no script can export.
 *
 * @throws {shared.UsageError} if the browser lacks Ed25519, IndexedDB or `localStorage`, or the page is not secure.
 */
export function connect(url: string, options?: ConnectOptions): Promise<Node>;

/**
 * Verifies a proof offline. The first use loads the verifier.
 *
 * @throws {shared.VerificationError} unless the proof is authentic and meets all options.
 */
export function verify(proof: Uint8Array | ArrayBuffer, options: VerifyOptions): Promise<shared.Verified>;

/**
 * Makes the next `connect` accept the node's log, although it does not continue the one that this browser has seen.
 *
 * Call this only with the visitor's approval. The earlier checkpoint stays in `localStorage`, as evidence.
 */
export function acceptLog(did: string): Promise<void>;

/** A browser has no `fetchFor`, so this throws a `UsageError`. */
export function proofOf(response: never): never;

export interface ConnectOptions extends shared.Abortable {
  /** Opens a session if there is none. Default: `false`. */
  login?: boolean;
  /** A token that was granted to the page's key, to send instead of a session's. */
  token?: string;
}

/** A connection that reconnects and retries when that is safe. */
export interface Node extends Omit<shared.Node, "atPeer" | "contracts" | "fetchFor"> {
  /** Returns a peer of this node, by its name or DID. It shares this connection. */
  atPeer(peer: string, options?: shared.Abortable): Promise<Node>;
}

export interface VerifyOptions extends Omit<shared.VerifyOptions, "keyList"> {
  /** The node's latest key list, which may mark the signing key as compromised. */
  keyList?: Uint8Array | ArrayBuffer;
}
