// The exports of cmtp.node, which is built from ../src. Times are microseconds since 1970, and durations milliseconds.

import type { Update, Value } from "./index.js";

/** The number under which `Bridge.drain` returns the result. */
export type Operation<T> = number & { readonly result?: T };
export type Immediate<T> = { value: T } | { error: Failure };
export type Response = [status: number, body: Buffer, handle: object];

export interface Failure {
  kind?: string;
  message: string;
  status?: number;
  remedy?: string;
  /** In seconds. */
  retryAfter?: bigint;
  response?: Response;
}

export class Bridge {
  constructor(wake: () => void);
  drain(): unknown[];
  cancel(operation: number): void;
  close(): void;
}

export function connect(bridge: Bridge, options: { url?: string; home?: string; persona?: string; token?: string; login: boolean }): Operation<Node>;
export function responseId(handle: object): string;
export function responseFields(handle: object): [string, string][];
export function responseProof(handle: object): Buffer;

export interface Node {
  did(): string;
  caller(): string;
  call(target: string, data?: Buffer, options?: CallOptions): Operation<Response>;
  publish(channel: string, data: Buffer, key?: string): Operation<bigint | undefined>;
  subscribe(channel: string, start: Start): Immediate<Source<Event>>;
  resume(channel: string, sequence: bigint, time?: bigint): Immediate<Source<Event>>;
  group(channel: string, name: string): Immediate<Group>;
  api(name: string, proofs?: string, tsa?: string, witnesses?: string): Immediate<Api>;
  atPeer(peer: string): Operation<Node>;
  close(): Operation<void>;
}

export interface CallOptions {
  args?: string;
  method?: string;
  fields?: { name: string; value: string }[];
  timeout?: bigint;
}

export interface Source<T> {
  /** An HTTP body lacks this method. */
  ready(): Operation<void>;
  next(): Operation<T | undefined>;
  close(): void;
}

export interface Start {
  sequence?: bigint;
  time?: bigint;
}

export interface Event {
  sequence: bigint;
  time?: bigint;
  data: Buffer;
  missed: bigint;
  tries: bigint;
  isErased: boolean;
  json: string;
}

export interface Group {
  subscribe(concurrency: number): Source<Event>;
  deadLetters(): Source<Event>;
  ack(events: bigint[]): Operation<void>;
  nack(events: bigint[], delay: bigint): Operation<void>;
  bury(events: bigint[], reason: string): Operation<void>;
  seek(to: Start): Operation<void>;
  remove(): Operation<void>;
}

export class State {
  constructor(node: Node);
  get(key: string, version?: bigint): Operation<Value | undefined>;
  write(change: Change): Operation<bigint>;
  writeAll(prefix: string, changes: Change[]): Operation<bigint[]>;
  list(prefix: string): Operation<Row[]>;
  history(key: string): Operation<Row[]>;
  watch(key: string): Source<Update>;
}

export interface Change {
  key: string;
  data?: Buffer;
  ifVersion?: bigint;
  contentType?: string;
  ttl?: bigint;
}

export interface Row {
  target: string;
  version: bigint;
  size?: bigint;
  time?: string;
  expires?: string;
}

/** Records are JSON. */
export class Names {
  constructor(node: Node);
  register(name: string, target: string): Operation<string>;
  whois(name: string): Operation<string>;
  renew(name: string): Operation<string>;
  transfer(name: string, owner: string): Operation<string>;
  release(name: string): Operation<string>;
  list(): Operation<string[]>;
}

/** Messages, settings and records are JSON. */
export class Contracts {
  constructor(node: Node);
  call(name: string, message: string): Operation<Response>;
  query(name: string, message: string): Operation<Response>;
  deploy(name: string, module: Buffer, settings: string): Operation<string>;
  upgrade(name: string, module: Buffer, settings: string): Operation<string>;
  info(name: string): Operation<string>;
  pause(name: string): Operation<string>;
  resume(name: string): Operation<string>;
  list(): Operation<string[]>;
}

export interface Api {
  send(method: string, url: string, headers: { name: string; value: Buffer }[], body: Buffer): Operation<HttpResponse>;
}

export interface HttpResponse {
  status: number;
  headers: [string, Buffer][];
  body: Source<Buffer>;
  proof?: { id(): string; read(): Operation<Buffer> };
}
