/**
 * Returns middleware that passes only the NATS requests that the node signed.
 *
 * Use one for all handlers, because it remembers the node's newest keys.
 *
 * @throws {TypeError} if `node` is not a DID.
 */
export function requireCaller(options: RequireCallerOptions): Middleware;

export interface RequireCallerOptions {
  /** The node's DID, which `cmtpd did` prints. */
  node: string;
}

export interface Middleware {
  /** Returns a handler for an endpoint of a micro service. A request without a valid signature gets 403. */
  <R extends Request>(handler: (request: R, caller: Caller) => unknown): (error: Error | null, request: R) => unknown;
  /**
   * Returns the caller of any NATS message.
   *
   * @throws {import("./index.js").VerificationError} if the message is forged or has expired.
   */
  verify(subject: string, headers: Request["headers"], data: Uint8Array): Caller;
}

/** The part of the NATS client's `ServiceMsg` that the middleware uses. */
export interface Request {
  subject: string;
  headers?: Iterable<[string, string | string[]]> & { has(name: string): boolean; get(name: string): string | undefined };
  data: Uint8Array;
  respondError(code: number, description: string): unknown;
}

/** The node's signed statement about a NATS request. */
export interface Caller {
  /** The caller's DID, or else the same as `user`. */
  caller: string;
  /** The user of the HTTPS listener or of a shared door, such as `api_key/dashboard`. */
  user: string | undefined;
  /** The DID of the node that forwarded the call. */
  peer: string | undefined;
  /** The requested target, such as `0xSW:orders:create`. */
  target: string;
  action: "read" | "write";
  messageId: string;
  /** The time at which the request expires, as `Date.now()` counts it. */
  deadline: number;
  /** The text after `?` in the URL, still percent-encoded. */
  query: string;
  /** The HTTP method, if the route has `methods`. */
  method: string | undefined;
  /** The caller's groups, if the route lists `cmtp-groups` under `headers`. */
  groups: string[] | undefined;
  /** In an inner call, the user or DID that made the outermost call. */
  for: string | undefined;
  /** The text to put before the subject of an inner call. It is secret, and empty unless the route has `calls`. */
  via: string;
}
