// Types for the parts of Holepunch's packages that the mirror uses. The packages ship none.

declare module "hypercore" {
  import { EventEmitter } from "node:events";

  export default class Hypercore extends EventEmitter {
    readonly key: Buffer;
    readonly discoveryKey: Buffer;
    readonly length: number;
    ready(): Promise<void>;
    close(): Promise<void>;
    append(blocks: Buffer[]): Promise<unknown>;
    get(index: number, options?: { timeout: number }): Promise<Buffer>;
    download(range: { start: number; end: number }): unknown;
    getUserData(key: string): Promise<Buffer | null>;
    setUserData(key: string, value: Buffer | null): Promise<void>;
  }
}

declare module "corestore" {
  import { Duplex } from "node:stream";
  import Hypercore from "hypercore";

  export default class Corestore {
    constructor(directory: string);
    ready(): Promise<void>;
    close(): Promise<void>;
    namespace(name: string): Corestore;
    get(options: { name: string } | { key: Buffer }): Hypercore;
    replicate(isInitiatorOrStream: boolean | Duplex): Duplex;
  }
}

declare module "hyperbee" {
  import Hypercore from "hypercore";

  export default class Hyperbee {
    constructor(core: Hypercore, options: { keyEncoding: "utf-8" });
    readonly core: Hypercore;
    get(key: string, options?: { timeout: number }): Promise<{ value: Buffer } | null>;
    put(key: string, value: Buffer): Promise<void>;
    del(key: string): Promise<void>;
    createReadStream(): AsyncIterable<{ key: string }>;
  }
}

declare module "hyperdrive" {
  import Corestore from "corestore";
  import Hypercore from "hypercore";

  export interface Blob {
    blockOffset: number;
    blockLength: number;
  }

  export interface Entry {
    key: string;
    value: { blob: Blob | null };
  }

  export default class Hyperdrive {
    constructor(store: Corestore, key?: Buffer);
    readonly core: Hypercore;
    readonly version: number;
    ready(): Promise<void>;
    close(): Promise<void>;
    checkout(version: number): Hyperdrive;
    get(file: string | Entry, options?: { timeout: number }): Promise<Buffer | null>;
    put(path: string, content: Buffer): Promise<void>;
    del(path: string): Promise<void>;
    list(folder: string): AsyncIterable<Entry>;
    diff(version: number, folder: string): AsyncIterable<{ left: Entry | null; right: Entry | null }>;
    getBlobs(): Promise<{ clear(blob: Blob): Promise<unknown> }>;
  }
}

declare module "hyperswarm" {
  import { Duplex } from "node:stream";

  export interface Connection extends Duplex {
    readonly opened: Promise<boolean>;
    readonly isInitiator: boolean;
    readonly handshakeHash: Buffer;
    readonly remotePublicKey: Buffer;
    readonly rawStream: Duplex;
    readonly keepAlive: number;
    setKeepAlive(ms: number): void;
  }

  export default class Hyperswarm {
    on(event: "connection", listener: (connection: Connection) => void): this;
    join(topic: Buffer): unknown;
  }
}
