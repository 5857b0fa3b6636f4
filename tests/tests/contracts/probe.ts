// Does whatever a test wants of the host: `{"do":[["put","a","1"],["scan","","","1"]]}` answers with what its last step gives,
// and `{"all":…}` with what each gives.
import * as sdk from "./sdk";
import { Json, Region, read, region } from "./sdk";
export { allocate, deallocate, interface_version_8 } from "./sdk";

export function instantiate(env: Region, info: Region, message: Region): Region {
  return sdk.reply("");
}

export function execute(env: Region, info: Region, message: Region): Region {
  caller = sdk.sender(info);
  return write(env, message);
}

/** Once the row `migrations` exists, each migration appends its `old_migrate_version`. */
export function migrate(env: Region, message: Region, info: Region): Region {
  const log = sdk.load("migrations");
  const old = read(info).get("old_migrate_version");
  if (log.length) sdk.save("migrations", `${log} ${old.isNull ? "none" : old.text}`);
  return write(env, message);
}

function write(env: Region, message: Region): Region {
  const said = steps(env, read(message));
  return response.length ? region(response) : sdk.reply(said);
}

export function query(env: Region, message: Region): Region {
  return sdk.answer(steps(env, read(message)));
}

export function reply(env: Region, message: Region): Region {
  return sdk.reply(message.text());
}

let caller = "";
let response = "";

function steps(env: Region, message: Json): string {
  if (!message.items.length) return "";
  const all = message.at(0).items;
  const said = new Array<string>();
  for (let i = 0; i < all.length; i++) said.push(step(env, all[i].items.map<string>((it) => it.text).concat(["", "", ""])));
  return (message.has("all") ? said : said.slice(-1)).join();
}

function step(env: Region, words: string[]): string {
  const verb = words[0], a = words[1], b = words[2], c = words[3];
  if (verb == "get") return sdk.load(a, "none");
  if (verb == "scan") return scan(a, b, I32.parseInt(c));
  if (verb == "env") return env.text();
  if (verb == "method") return sdk.readCall(region(a)).names[0];
  if (verb == "text") return sdk.parse(a).text;
  if (verb == "is-true") return sdk.parse(a).isTrue.toString();
  if (verb == "is-null") return sdk.parse(a).isNull.toString();
  if (verb == "sender") return caller;
  if (verb == "state") return sdk.state(a, "none");
  if (verb == "query") return sdk.queryOther(a, b);
  if (verb == "chain") return query_chain(region(a)).text();
  if (verb == "recurse") return recurse(I32.parseInt(a)).toString();
  if (verb == "grow") return memory.grow(I32.parseInt(a)).toString();
  if (verb == "divide") return (I32.parseInt(a) / I32.parseInt(b)).toString();
  if (verb == "ed25519") return ed25519_verify(hex(a), hex(b), hex(c)).toString();
  if (verb == "batch") return ed25519_batch_verify(hex(a), hex(b), hex(c)).toString();
  if (verb == "k1") return secp256k1_verify(hex(a), hex(b), hex(c)).toString();
  if (verb == "r1") return secp256r1_verify(hex(a), hex(b), hex(c)).toString();
  if (verb == "k1-key") return key(secp256k1_recover_pubkey(hex(a), hex(b), I32.parseInt(c)));
  if (verb == "r1-key") return key(secp256r1_recover_pubkey(hex(a), hex(b), I32.parseInt(c)));
  if (verb == "put") sdk.save(a, b);
  else if (verb == "copy") sdk.save(a, sdk.state(a));
  else if (verb == "count") sdk.save(a, (sdk.amount(sdk.load(a, "0")) + 1).toString());
  else if (verb == "del") sdk.remove(a);
  else if (verb == "send") sdk.send(a, b);
  else if (verb == "emit") sdk.emit(a, b);
  else if (verb == "respond") response = a;
  else if (verb == "spin") for (let i = I32.parseInt(a); i > 0; i--) store<i32>(8, i);
  else sdk.fail(verb);
  return "";
}

function scan(from: string, to: string, order: i32): string {
  const keys = db_scan(from.length ? region(from) : null, to.length ? region(to) : null, order);
  const values = db_scan(from.length ? region(from) : null, to.length ? region(to) : null, order);
  const rows: string[] = [];
  for (let key = db_next_key(keys); key; key = db_next_key(keys)) rows.push(`${key.text()}=${db_next_value(values).text()}`);
  return rows.join(" ");
}

function recurse(depth: i32): i32 {
  return depth == 0 ? 0 : rotl(recurse(depth - 1), 1) ^ depth;
}

function hex(text: string): Region {
  const bytes = sdk.allocate(text.length / 2);
  for (let i = 0; i < text.length; i += 2) store<u8>(bytes.offset + bytes.length++, I32.parseInt(text.substr(i, 2), 16));
  return bytes;
}

function key(result: u64): string {
  if (result >> 32) return (result >> 32).toString();
  const bytes = changetype<Region>(<usize>result);
  let text = "";
  for (let i: u32 = 0; i < bytes.length; i++) text += load<u8>(bytes.offset + i).toString(16).padStart(2, "0");
  return text;
}

@external("env", "db_scan") declare function db_scan(from: Region | null, to: Region | null, order: i32): u32;
@external("env", "db_next_key") declare function db_next_key(scan: u32): Region | null;
@external("env", "db_next_value") declare function db_next_value(scan: u32): Region;
@external("env", "query_chain") declare function query_chain(request: Region): Region;
@external("env", "ed25519_verify") declare function ed25519_verify(a: Region, b: Region, c: Region): u32;
@external("env", "ed25519_batch_verify") declare function ed25519_batch_verify(a: Region, b: Region, c: Region): u32;
@external("env", "secp256k1_verify") declare function secp256k1_verify(a: Region, b: Region, c: Region): u32;
@external("env", "secp256r1_verify") declare function secp256r1_verify(a: Region, b: Region, c: Region): u32;
@external("env", "secp256k1_recover_pubkey") declare function secp256k1_recover_pubkey(a: Region, b: Region, c: u32): u64;
@external("env", "secp256r1_recover_pubkey") declare function secp256r1_recover_pubkey(a: Region, b: Region, c: u32): u64;
