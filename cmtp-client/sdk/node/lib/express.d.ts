/// <reference types="node" />
import type { IncomingMessage, ServerResponse } from "node:http";

/**
 * Returns middleware that passes only the requests that the node signed for this service, and sets `req.cmtp`.
 *
 * Put it before any body parser. It responds to other requests with `application/problem+json`.
 *
 * @throws {TypeError} if an option is invalid, or the file in `jwks` can't be read.
 */
export function requireCaller(options: RequireCallerOptions): Middleware;

export interface RequireCallerOptions {
  /** The API's name, such as `orders`, or the route's pattern with the read opcode. */
  service: string;
  /** For a route with `sign = true`: the node's JWK Set, or its file or URL. A file or URL is read again every minute. */
  jwks?: string | URL | KeySet;
  /** For a route with `secret`: the content of the secret's file. */
  secret?: string | Uint8Array;
  /** The largest request body in bytes. Default: 16 MiB. */
  maxBody?: number;
}

/** A JWK Set, as `cmtpd keys jwks` prints it. */
export interface KeySet {
  keys: { kty?: string; crv?: string; x?: string; kid?: string; use?: string; alg?: string }[];
}

export type Middleware = (
  request: IncomingMessage & { originalUrl?: string; cmtp?: Caller },
  response: ServerResponse,
  next: (error?: unknown) => void,
) => void;

/** The node's signed statement about a request. */
export interface Caller {
  /** The caller's DID. Behind a shared door, it is the door's. */
  caller: string;
  /** The node's DID. */
  node: string;
  /** The user of a shared door or of a login, such as `corp/ada`. */
  user: string | undefined;
  /** The DID of the node that forwarded the call. */
  peer: string | undefined;
  /** The requested target, such as `0xSW:orders:7`. */
  target: string;
  action: "read" | "write";
  service: string;
  messageId: string;
  /** The hash of the request's first layer, which also appears in the proof. */
  origin: string;
  /** For a write: a key that is the same if the write is repeated. */
  idempotencyKey: string | undefined;
}

declare global {
  namespace Express {
    interface Request {
      /** Set by `requireCaller`. */
      cmtp: Caller;
    }
  }
}
