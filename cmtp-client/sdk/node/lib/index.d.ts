import type { Bytes } from "./bytes.js";

/**
 * Connects to an API at `https://[DID@]HOST[:PORT]`, or to a node at `cmtp://[DID@]HOST[:PORT]`. The default is
 * `CMTP_URL`, which must be a `cmtp://` URL.
 *
 * Over HTTPS, only {@link Node.fetchFor} works, and requests are not signed. Otherwise it uses the identity and the
 * session that the `cmtp` command has stored, or the service account in `CMTP_IDENTITY`.
 */
export function connect(url?: string, options?: ConnectOptions): Promise<Node>;
/** Connects to the node in `CMTP_URL`. */
export function connect(options: ConnectOptions): Promise<Node>;

/**
 * Verifies a proof offline. `proof` is its bytes or the path of its file.
 *
 * @throws {VerificationError} unless the proof is authentic and meets all options.
 */
export function verify(proof: Uint8Array | string | URL, options: VerifyOptions): Verified;

/**
 * Returns the proof of a response from {@link Node.fetchFor}, or of its clone.
 *
 * @throws {UsageError} if it has none, such as a 503 for a node that can't be reached.
 */
export function proofOf(response: Response): StoredProof;

/** A string is sent as UTF-8. */
export type Data = string | Uint8Array | ArrayBuffer;
/** A version or a sequence number. Results are always `bigint`. */
export type Unsigned = bigint | number;
export type Fields = Record<string, string> | Iterable<readonly [string, string]>;

export interface Abortable {
  /** Stops the wait, which then throws the signal's reason. A write may still take effect. */
  signal?: AbortSignal;
}

export interface ConnectOptions extends Abortable {
  /** Opens a session if there is none. Default: `false`. A service account always does. */
  login?: boolean;
  /** The directory with identities, sessions and known nodes. Default: `CMTP_HOME`. */
  home?: string;
  /** The persona to call as. */
  persona?: string;
  /**
   * A token to send instead of a session's, or `@FILE`. Default: `CMTP_TOKEN`.
   *
   * Over HTTPS, it is an API key or a JWT, and has no default.
   */
  token?: string;
}

/** A connection that reconnects and retries when that is safe. While idle, it does not keep the process alive. */
export interface Node extends AsyncDisposable {
  /** The node's DID, or the ID of its fleet. */
  readonly did: string;
  /** Your DID. It is empty over HTTPS. */
  readonly caller: string;
  readonly state: State;
  readonly names: Names;
  readonly contracts: Contracts;
  /**
   * Calls a target, such as `shop/create`, `0xS:echo`, `hello.mcom` or `@bank/0xS:rates?from=CHF`.
   *
   * @throws {Rejected} if the status is 400 or higher.
   */
  call(target: string, data?: Data, options?: CallOptions): Promise<Answer>;
  /** Publishes an event. Returns its sequence number, unless a service handles the channel. */
  publish(channel: string, data: Data, options?: PublishOptions): Promise<bigint | undefined>;
  /** Publishes events in order, many in a round trip. It stops at the first that fails: see `CmtpError.published`. */
  publishAll(channel: string, events: readonly Data[], options?: PublishOptions): Promise<(bigint | undefined)[]>;
  /** Follows a channel. Once it has started, it resumes after any outage. */
  subscribe(channel: string, options?: SubscribeOptions): Feed<Event>;
  /** Returns a consumer group, whose members share the events of a channel. */
  group(channel: string, name: string): Group;
  /**
   * Returns a `fetch` for an API route. It ignores the URL's host, and stores a proof of each exchange.
   *
   * Like `cmtp door`, it reports failures as HTTP statuses.
   */
  fetchFor(api: string, options?: FetchOptions): typeof fetch;
  /** Returns a peer of this node, by its name or DID. It shares this connection. */
  atPeer(peer: string, options?: Abortable): Promise<Node>;
  /** Ends all operations, stores the remaining proofs and closes the connection. */
  close(): Promise<void>;
}

export interface CallOptions extends Abortable {
  /** The target's arguments. */
  args?: unknown[];
  /** The method for an HTTP service. */
  method?: string;
  /** Request fields. An HTTP service gets them as headers. */
  fields?: Fields;
  /** The time for all attempts, in milliseconds. The node does not start the request later. */
  timeout?: number;
}

export interface FetchOptions {
  /** The directory for proofs. Default: `proofs/API` in `CMTP_HOME`, where `cmtp proofs` finds them. */
  proofs?: string;
  /** The URL of a timestamp authority, which stamps each minute's proofs in the background. */
  tsa?: string;
  /** A witness policy file. Each proof gets those cosignatures in the background, or a warning on standard error. */
  witnesses?: string;
}

/** A verified response. */
export interface Answer {
  readonly status: number;
  readonly body: Bytes;
  /** The request's message id. */
  readonly id: string;
  /** The response's fields. The values of a repeated field are joined with commas. */
  readonly fields: Readonly<Record<string, string>>;
  /** The signed exchange, for {@link verify} or `cmtp verify`. */
  readonly proof: Bytes;
  text(): string;
  json(): unknown;
  /** Writes the proof to a file that only you can read. */
  save(file: string | URL): Promise<void>;
}

/** The proof of an HTTP exchange. That of a streamed response exists once its body has ended or was cancelled. */
export interface StoredProof {
  /** The request's message id. */
  readonly id: string;
  read(): Promise<Bytes>;
  /** Copies the proof to a file that only you can read. */
  save(file: string | URL): Promise<void>;
}

export interface VerifyOptions {
  /** The DID of the node that must have signed. Never take it from the proof or its sender. */
  node: string;
  /** The DID of the peer that must have served a forwarded call. */
  peer?: string;
  /** The node's latest key list or its file, which may mark the signing key as compromised. */
  keyList?: Uint8Array | string | URL;
  /**
   * The request's target, or an API with its path, such as `orders/v1/orders/7`. The options below need it.
   *
   * With `method`, `data` and `fields`, it must describe the whole request.
   */
  asked?: string;
  method?: string;
  /** The request's body. */
  data?: Data;
  /** The request's fields or HTTP headers. Omit secret headers. Automatic ones, such as `accept`, are optional. */
  fields?: Fields;
  /** The request's message id. */
  id?: string;
  /** The caller's DID. */
  by?: string;
}

/** The content of an authentic proof. A property is missing if the exchange lacks it, or if it was withheld. */
export interface Verified {
  node: string;
  caller: string;
  /** The response's status. An error response is authentic too. */
  status: number;
  /** Whether the response is a stream that ended early. */
  isCut: boolean;
  /** The name of the API that `method` and `path` were for. */
  api: string | undefined;
  /** Facts that limit what the proof shows, such as that the API did not receive the request. */
  caveats: string[];
  peer?: string;
  /** The user that a shared door names. */
  user?: string;
  target?: string;
  /** The target's arguments, as JSON. */
  args?: string;
  id?: string;
  /** The time at which the node admitted the request. */
  time?: Date;
  method?: string;
  path?: string;
  query?: string;
  /** The request's body. For a streamed upload or a WebSocket, it is set only if the proof has all of it. */
  request?: Bytes;
  /** The response's body. */
  body?: Bytes;
}

/** A stream of items. Leaving a `for await` loop closes it. */
export interface Feed<T> extends AsyncIterableIterator<T>, Disposable {
  /** Waits until the node has confirmed the start. Without this, the feed starts at the first `next`. */
  ready(): Promise<this>;
  /** Ends the iteration, also while it waits. */
  close(): void;
}

/** The node's key-value store. A key is an address and segments, such as `0x001:color`. */
export interface State {
  get(key: string, options?: Abortable & { version?: Unsigned }): Promise<Value | undefined>;
  /** Returns the new version. */
  put(key: string, data: Data, options?: Abortable & PutOptions): Promise<bigint>;
  /** Returns the version of the deletion. Earlier versions stay readable. */
  delete(key: string, options?: Abortable & Condition): Promise<bigint>;
  /** Applies all changes or none, and returns their versions. Their keys are relative to `prefix`. */
  batch(prefix: string, changes: Change[], options?: Abortable): Promise<bigint[]>;
  list(prefix: string, options?: Abortable): Promise<Row[]>;
  /** Lists a key's versions, newest first. */
  history(key: string, options?: Abortable): Promise<Row[]>;
  /** Yields a key and the keys under it, then `caught-up`, then each change. */
  watch(key: string, options?: Abortable): Feed<Update>;
}

export interface Condition {
  /** The version that the key must have, or 0 if it must have no value. Otherwise the status is 412. */
  ifVersion?: Unsigned;
}

export interface PutOptions extends Condition {
  contentType?: string;
  /** The value's lifetime in milliseconds. It is rounded down to whole seconds, and is at least one. */
  ttl?: number;
}

export type Change = PutOptions & { key: string } & ({ data: Data; delete?: false } | { delete: true; data?: undefined });

export interface Value {
  data: Bytes;
  version: bigint;
  contentType: string | undefined;
}

export interface Row {
  key: string;
  version: bigint;
  /** In bytes. A deletion has none. */
  size: number | undefined;
  time: Date | undefined;
  expires: Date | undefined;
}

/** `cause` is set if a value is gone without a deletion. */
export type Update =
  | { type: "put"; key: string; version: bigint; data: Bytes | undefined; cause: "erased" | "expired" | undefined }
  | { type: "delete"; key: string; version: bigint; data: undefined; cause: "erased" | "expired" | undefined }
  | { type: "caught-up" };

export interface PublishOptions extends Abortable {
  /** A group processes the events of one key in order. */
  key?: string;
}

/** The first event to deliver. A channel's numbers start at 1. */
export type Start = "now" | "first" | Unsigned | Date;

export interface SubscribeOptions extends Abortable {
  /** Default: `"now"`. */
  start?: Start;
  /** The `position` of the last event that you processed, in place of `start`. */
  after?: string;
}

export interface Event {
  sequence: bigint;
  /** A string to store for {@link SubscribeOptions.after}. */
  position: string;
  time: Date | undefined;
  data: Bytes;
  /** The publisher's DID. */
  publisher: string | undefined;
  key: string | undefined;
  contentType: string | undefined;
  isErased: boolean;
  /** The number of events just before this one that retention had removed. */
  missed: bigint;
  /** In a group: 1 plus the number of times that the event was handed back. */
  tries: number;
  /** Why the event is a dead letter. */
  reason: string | undefined;
  /** The event as the node sent it. */
  details: Record<string, unknown>;
}

export type Events = Event | Unsigned | (Event | Unsigned)[];

/** Each event goes to one member, and is delivered again unless it is acknowledged. */
export interface Group {
  /** Joins the group, with up to `concurrency` unacknowledged events: 1 to 1,000, by default 1. */
  subscribe(options?: Abortable & { concurrency?: number }): Feed<Event>;
  /** Yields the current dead letters, then ends. */
  deadLetters(options?: Abortable): Feed<Event>;
  ack(events: Events, options?: Abortable): Promise<void>;
  /** Requests redelivery after `delay` milliseconds, rounded down to whole seconds. */
  nack(events: Events, options?: Abortable & { delay?: number }): Promise<void>;
  /** Turns events into dead letters. */
  bury(events: Events, reason: string, options?: Abortable): Promise<void>;
  seek(to: Start, options?: Abortable): Promise<void>;
  /** Deletes the group's progress and dead letters. */
  remove(options?: Abortable): Promise<void>;
}

/** Aliases for targets, such as `hello.mcom`. */
export interface Names {
  register(name: string, target: string, options?: Abortable): Promise<NameRecord>;
  whois(name: string, options?: Abortable): Promise<NameRecord>;
  renew(name: string, options?: Abortable): Promise<NameRecord>;
  transfer(name: string, owner: string, options?: Abortable): Promise<NameRecord>;
  release(name: string, options?: Abortable): Promise<void>;
  /** Lists your names. */
  list(options?: Abortable): Promise<NameRecord[]>;
}

/** A name, as `cmtp name whois --json` prints it. Times are in RFC 3339. */
export interface NameRecord {
  name: string;
  target: string;
  owner?: string;
  since?: string;
  until?: string;
  [member: string]: unknown;
}

/** WebAssembly programs on the node. A message is sent as JSON, such as `{ greet: ["Ada"] }`. */
export interface Contracts {
  call(name: string, message: unknown, options?: Abortable): Promise<Answer>;
  query(name: string, message: unknown, options?: Abortable): Promise<Answer>;
  deploy(name: string, module: Uint8Array, options?: DeployOptions): Promise<ContractRecord>;
  upgrade(name: string, module: Uint8Array, options: UpgradeOptions): Promise<ContractRecord>;
  info(name: string, options?: Abortable): Promise<ContractRecord>;
  pause(name: string, options?: Abortable): Promise<ContractRecord>;
  resume(name: string, options?: Abortable): Promise<ContractRecord>;
  /** Lists the names of all contracts. */
  list(options?: Abortable): Promise<string[]>;
}

export interface CodeOptions extends Abortable {
  /** The message for `instantiate` or `migrate`. Default: `{}`. */
  message?: unknown;
  /** Patterns of the State keys and contract methods that the contract may read. */
  reads?: string[];
}

export interface DeployOptions extends CodeOptions {
  /** Default: `"1.0.0"`. */
  version?: string;
  /** The permanent upgrade rule. Default: `"owner"`. */
  upgrade?: "owner" | "immutable" | `owner after ${number} days`;
  /** The storage quota in rows. */
  rows?: number;
  /** The storage quota in bytes. */
  bytes?: number;
}

export interface UpgradeOptions extends CodeOptions {
  version: string;
  /** Only announces the upgrade, as the rule `owner after N days` requires. */
  announce?: boolean;
}

/** A contract, as `cmtp contract info --json` prints it. */
export interface ContractRecord {
  name: string;
  address: string;
  owner: string;
  code: string;
  version: string;
  upgrade: string;
  paused: boolean;
  quota: { rows: number; bytes: number };
  used: { rows: number; bytes: number };
  [member: string]: unknown;
}

/** The base class of this package's errors. The properties are set if the node responded. */
export class CmtpError extends Error {
  readonly status: number | undefined;
  /** A keyword for what to do next, such as `look-before-retry`. */
  readonly remedy: string | undefined;
  /** The time to wait before a retry, in milliseconds. */
  readonly retryAfter: number | undefined;
  /** The number of events that `publishAll` published before this error. After `OutcomeUnknown`, there may be more. */
  readonly published: number | undefined;
  readonly answer: Answer | undefined;
  /** The proof of the rejection. */
  readonly proof: Bytes | undefined;
}

/** An argument or the local setup is invalid. Nothing was sent. */
export class UsageError extends CmtpError {}
/** The node can't be reached. A write had no effect. */
export class Unreachable extends CmtpError {}
/** The node is unknown or not the expected one, or its log is inconsistent. */
export class Untrusted extends CmtpError {}
/** No response arrived in time. A write had no effect. */
export class Timeout extends CmtpError {}
/** The node or a service responded with an error status. */
export class Rejected extends CmtpError {
  readonly status: number;
}
/** A write may or may not have taken effect. Check before you repeat it. */
export class OutcomeUnknown extends CmtpError {}
/** The connection was closed with `close`. */
export class Closed extends CmtpError {}
/** A response, a proof or a NATS request failed verification. */
export class VerificationError extends CmtpError {
  /**
   * - `invalid`: it is damaged, or from another node.
   * - `not-authentic`: it is intact, but the node or the peer does not vouch for it, or it violates its process.
   * - `mismatch`: it is the response to another request.
   */
  readonly reason: "invalid" | "not-authentic" | "mismatch" | "needs-newer-version";
}
