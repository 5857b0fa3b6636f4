// The exports of client.js, which ../build generates from ../src.

import type { Bytes } from "./shared/bytes.js";
import type { Library, Node, Operation } from "./shared/native.js";

export default function initialize(options: { module_or_path: WebAssembly.Module }): Promise<unknown>;
export function start(host: Host): void;
export function connect(url: string, key: Key, token: string | undefined, login: boolean): Operation<Node>;
export function acceptLog(did: string): string | undefined;
export const Handle: Library["Handle"];
export const invoke: Library["invoke"];
export const cancel: Library["cancel"];

export interface Host {
  settle(operation: number, isOk: boolean, value: unknown): void;
  /** Reports a panic, after which the module is unusable. */
  crash(message: string): void;
  copy(view: Uint8Array): Bytes;
}

export interface Key {
  publicKey: Uint8Array;
  secret: Uint8Array;
  sign(message: Uint8Array<ArrayBuffer>): Promise<Uint8Array>;
}

/** The third element of a response. */
export interface Details {
  id: string;
  fields: [string, string][];
  proof: Bytes;
}
