// An agent on either version of the TypeScript SDK: node agent.mjs 1|2 URL REVISION CREDENTIAL
// It prints what it has seen, as JSON. CREDENTIAL is a bearer token, `login` for OAuth, or `none`.
import { createRequire } from "node:module";

// Only require() searches NODE_PATH.
const require = createRequire(import.meta.url);
const [version, url, wanted, credential] = process.argv.slice(2);
const CURRENT = "2026-07-28";
const CALLBACK = "http://127.0.0.1/callback";
const isFirst = version === "1";
const modules = isFirst ? ["client/index", "client/streamableHttp", "client/auth", "types"].map(it => `sdk/${it}.js`) : ["client"];
const sdk = Object.assign({}, ...modules.map(it => require(`@modelcontextprotocol/${it}`)));

const stored = {};
const authProvider = {
  redirectUrl: CALLBACK,
  clientMetadata: { redirect_uris: [CALLBACK], token_endpoint_auth_method: "none", scope: "openid" },
  clientInformation: () => stored.client,
  saveClientInformation: client => void (stored.client = client),
  tokens: () => stored.tokens,
  saveTokens: tokens => void (stored.tokens = tokens),
  codeVerifier: () => stored.verifier,
  saveCodeVerifier: verifier => void (stored.verifier = verifier),
  discoveryState: () => stored.discovery,
  saveDiscoveryState: discovery => void (stored.discovery = discovery),
  // A browser that follows the provider's redirects up to the callback.
  async redirectToAuthorization(next) {
    const cookies = new Map();
    while (!next.href.startsWith(CALLBACK)) {
      const response = await fetch(next, { redirect: "manual", headers: { cookie: [...cookies].map(it => it.join("=")).join("; ") } });
      if (!response.headers.has("location")) throw new Error(await response.text());
      for (const cookie of response.headers.getSetCookie()) cookies.set(...cookie.match(/^([^=]*)=([^;]*)/).slice(1));
      next = new URL(response.headers.get("location"), next);
    }
    stored.callback = next.searchParams;
  },
};

async function connect() {
  const headers = ["login", "none"].includes(credential) ? {} : { authorization: `Bearer ${credential}` };
  const transport = new sdk.StreamableHTTPClientTransport(new URL(url), credential === "login" ? { authProvider } : { requestInit: { headers } });
  const versionNegotiation = { mode: wanted === CURRENT ? "auto" : "legacy" };
  const client = new sdk.Client({ name: "agent", version: "1" }, { capabilities: { elicitation: {} }, versionNegotiation });
  client.setRequestHandler(isFirst ? sdk.ElicitRequestSchema : "elicitation/create", () => ({ action: "accept", content: { name: "ada" } }));
  try {
    await client.connect(transport);
    return { client, transport };
  } catch (error) {
    if (!stored.callback || stored.tokens) throw error;
    await transport.finishAuth(isFirst ? stored.callback.get("code") : stored.callback);
    return connect();
  }
}

const { client, transport } = await connect();
const progress = [];
async function call(name, size = 0, options = {}) {
  try {
    const result = await client.callTool({ name, arguments: { query: "é".repeat(size) } }, ...(isFirst ? [undefined, options] : [options]));
    return result.content[0].text;
  } catch ({ code, message }) {
    return { code, message };
  }
}

const revision = transport.protocolVersion;
const seen = {
  revision,
  tools: (await client.listTools()).tools.map(it => it.name),
  resource: (await client.readResource({ uri: "shop://caf%C3%A9" })).contents[0].text,
  prompt: (await client.getPrompt({ name: "greet" })).messages[0].content.text,
  refunds: [await call("refund", 3), await call("refund", 50_000)],
  searches: [await call("search", 3, { onprogress: it => progress.push(it.progress) }), await call("search", 50_000)],
  progress,
  approver: revision === CURRENT ? null : await call("ask"),
  token: stored.tokens?.access_token ?? null,
};
await transport.terminateSession();
await client.close();
console.log(JSON.stringify(seen));
