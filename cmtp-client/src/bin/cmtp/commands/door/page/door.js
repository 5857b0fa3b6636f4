// What comes from the door. Nothing that a node or a service said is believed before `verify` computed it anew: that is
// `cmtp-client/browser`, compiled to WebAssembly.

let secret, verifier;
// Address and DID of the node, and who you are there.
export let node;

export async function enter(code) {
  const access = await fetch("access", { method: "POST", body: code });
  if (!access.ok) throw Error("This link was already used, or the page was reloaded. The terminal of cmtp door shows a new link.");
  // It stays in memory.
  secret = await access.text();
  verifier = await WebAssembly.compileStreaming(fetch("verifier.wasm"));
  node = await (await ask("node")).json();
}

export async function ask(path, signal) {
  const answer = await fetch(path, { headers: { authorization: `Bearer ${secret}` }, signal }).catch(error => {
    throw signal?.aborted ? error : Error("The door is closed. Restart cmtp door to continue.");
  });
  if (!answer.ok) throw Object.assign(Error(await answer.text()), { status: answer.status });
  return answer;
}

// An exchange: what it proves of the node whose door this is, and `html` in which all that others said is escaped.
export async function load(path) {
  const file = new Uint8Array(await (await ask(path)).arrayBuffer());
  return { file, ...await verify(file) };
}

async function verify(file) {
  const { exports } = await WebAssembly.instantiate(verifier);
  const did = new TextEncoder().encode(node.did);
  const input = exports.input(did.length + file.length);
  const memory = new Uint8Array(exports.memory.buffer);
  memory.set(did, input);
  memory.set(file, input + did.length);
  const length = exports.verify(did.length);
  return JSON.parse(new TextDecoder().decode(new Uint8Array(exports.memory.buffer, exports.output(), length)));
}

// What the node answers to a read: believed as far as it holds, and where it is the answer to this.
export async function read(target) {
  const answer = await load(`answers/${encodeURIComponent(target)}`);
  if (answer.verdict !== "authentic" || answer.target !== target.split(":[")[0]) {
    throw Error(`The response for ${target} is not authentic: ${answer.fault ?? "nothing ties it to the node, or to this request"}`);
  }
  return answer;
}

export async function list(target) {
  return JSON.parse((await read(target)).body);
}
