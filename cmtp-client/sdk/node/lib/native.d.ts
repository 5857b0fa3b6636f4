// The interface of the Rust library, which sdk/core/src/js.rs implements. Times are microseconds since 1970, and
// durations milliseconds.

import type { Bytes } from "./bytes.js";
import type { FetchOptions, Update, Value } from "./index.js";

/** The number under which the library reports the result. */
export type Operation<T> = number & { readonly result?: T };
export type Data = string | Uint8Array;
export type Response = [status: number, body: Bytes, handle: object];

export interface Failure {
  kind?: string;
  message: string;
  status?: number;
  remedy?: string;
  /** In seconds. */
  retryAfter?: bigint;
  published?: bigint;
  response?: Response;
}

/** The parts that differ between Node.js and a browser. */
export interface Library {
  /** The class of a node, and of the other objects below. */
  Handle: { prototype: Record<string, unknown> };
  invoke(handle: object, method: string, values: unknown[]): number | { value: unknown } | { error: Failure };
  cancel(operation: number): void;
  /** Tells whether an operation is pending. */
  setBusy(isBusy: boolean): void;
  responseId(handle: object): string;
  responseFields(handle: object): [string, string][];
  responseProof(handle: object): Bytes;
  saveProof(file: string | URL, proof: Uint8Array): Promise<void>;
  fetchFor(node: Node, api: string, options: FetchOptions): typeof fetch;
}

/** Loads and attaches the library. Returns a function that starts to connect. */
export type Prepare = (settings: Settings) => Promise<() => Operation<Node>>;

export interface Settings {
  url?: string;
  home?: string;
  persona?: string;
  token?: string;
  login: boolean;
}

/** The exports of cmtp.node, which is built from ../src. */
export interface Addon extends Pick<Library, "Handle" | "responseId" | "responseFields" | "responseProof"> {
  Bridge: new (wake: () => void) => Pick<Library, "invoke" | "cancel"> & {
    connect(settings: Settings): Operation<Node>;
    drain(): unknown[];
    close(): void;
  };
  verify(parts: Uint8Array[], path?: string): [json: string, request?: Bytes, body?: Bytes];
}

export interface Node {
  did(): string;
  caller(): string;
  state(): State;
  names(): Names;
  contracts(): Contracts;
  call(target: string, data: Data | undefined, ...options: CallOptions): Operation<Response>;
  publish(channel: string, data: Data, key?: string): Operation<bigint | undefined>;
  publishAll(channel: string, events: Data[], key?: string): Operation<(bigint | undefined)[]>;
  subscribe(channel: string, start: Start): Source<Event>;
  resume(channel: string, sequence: bigint, time?: bigint): Source<Event>;
  group(channel: string, name: string): Group;
  api(name: string, proofs?: string, tsa?: string, witnesses?: string): Api;
  atPeer(peer: string): Operation<Node>;
  close(): Operation<void>;
}

export type CallOptions = [args?: string, method?: string, fields?: [string, string][], timeout?: bigint];

export interface Source<T> {
  /** An HTTP body lacks this method. */
  ready(): Operation<void>;
  next(): Operation<T | undefined>;
  /** Returns the next item if it is already buffered. */
  nextBuffered(): T | undefined;
  close(): void;
}

export type Start = [sequence?: bigint, time?: bigint];

export interface Event {
  sequence: bigint;
  time?: bigint;
  data: Bytes;
  missed: bigint;
  tries: bigint;
  isErased: boolean;
  json: string;
}

export interface Group {
  subscribe(concurrency: bigint): Source<Event>;
  deadLetters(): Source<Event>;
  ack(events: bigint[]): Operation<void>;
  nack(events: bigint[], delay: bigint): Operation<void>;
  bury(events: bigint[], reason: string): Operation<void>;
  seek(to: Start): Operation<void>;
  remove(): Operation<void>;
}

export interface State {
  get(key: string, version?: bigint): Operation<Value | undefined>;
  write(key: string, change: Change): Operation<bigint>;
  writeAll(prefix: string, changes: [string, Change][]): Operation<bigint[]>;
  list(prefix: string): Operation<Row[]>;
  history(key: string): Operation<Row[]>;
  watch(key: string): Source<Update>;
}

export type Change = [data?: Data, ifVersion?: bigint, contentType?: string, ttl?: bigint];

export interface Row {
  target: string;
  version: bigint;
  size?: bigint;
  time?: string;
  expires?: string;
}

/** Records are JSON. */
export interface Names {
  register(name: string, target: string): Operation<string>;
  whois(name: string): Operation<string>;
  renew(name: string): Operation<string>;
  transfer(name: string, owner: string): Operation<string>;
  release(name: string): Operation<string>;
  list(): Operation<string[]>;
}

/** Messages, settings and records are JSON. */
export interface Contracts {
  call(name: string, message: string): Operation<Response>;
  query(name: string, message: string): Operation<Response>;
  deploy(name: string, module: Data, settings: string): Operation<string>;
  upgrade(name: string, module: Data, settings: string): Operation<string>;
  info(name: string): Operation<string>;
  pause(name: string): Operation<string>;
  resume(name: string): Operation<string>;
  list(): Operation<string[]>;
}

export interface Api {
  send(method: string, url: string, headers: [string, Data][], body: Data): Operation<HttpResponse>;
}

export interface HttpResponse {
  status: number;
  headers: [string, Bytes][];
  body: Source<Bytes>;
  proof?: { id(): string; read(): Operation<Bytes> };
}
