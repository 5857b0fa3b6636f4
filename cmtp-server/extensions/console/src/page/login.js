// The ways to get a credential: the link of `cmtpd console`, an API key, or an identity provider.

import { credential, request } from "./api.js";
import { make, one, showError, whileBusy } from "./elements.js";

/** @typedef {{ name: string, issuer: string, client: string, scope: string }} Provider */
/** @typedef {{ provider: Provider, verifier: string, state: string, nonce: string, view: string }} Attempt */

/** Only the console's own tabs are on this channel. */
const tabs = new BroadcastChannel("login");
/** Set while this tab waits for a credential. @type {(() => Promise<void>) | undefined} */
let onCredential;

// A link that opens in a new tab gets no session storage.
tabs.onmessage = (/** @type {{ data: { isWanted?: true, token?: string } }} */ { data }) => {
  const own = credential.get();
  if (data.isWanted && own) tabs.postMessage({ token: own });
  if (data.token && !own && onCredential) {
    credential.set(data.token);
    onCredential().catch(showError);
  }
};

for (const event of ["storage", "pageshow"]) addEventListener(event, () => sessionStorage.getItem("token") && !credential.get() && leave());

/** Logs out in all tabs. */
export function logOut() {
  localStorage.setItem("logout", String(Date.now()));
  leave();
}

function leave() {
  credential.remove();
  location.replace("/");
}

/** Finishes a login that the address has the result of, and removes that from the address. */
export async function finishLogin() {
  const code = /^#code=([0-9a-f]+)$/.exec(location.hash)?.[1];
  const response = new URLSearchParams(location.search);
  /** @type {Attempt | null} */
  const attempt = JSON.parse(sessionStorage.getItem("attempt") ?? "null");
  sessionStorage.removeItem("attempt");
  if (code) {
    history.replaceState(null, "", "/");
    credential.set((await (await request("/login", {}, { method: "POST", token: code })).json()).token);
  } else if (response.has("state")) {
    history.replaceState(null, "", `/${attempt?.view ?? ""}`);
    if (!attempt) throw Error("this login began in another tab; log in again");
    credential.set(await redeem(attempt, response));
  }
}

/**
 * Uses the credential of another tab, if one has any.
 * @param {() => Promise<void>} enter Called once there is a credential.
 */
export function borrowLogin(enter) {
  onCredential = () => {
    onCredential = undefined;
    return enter();
  };
  tabs.postMessage({ isWanted: true });
}

/** @param {() => Promise<void>} enter Called once there is a credential. */
export async function showLogin(enter) {
  /** @type {{ local: boolean, providers: Provider[] }} */
  const { local, providers } = await (await request("/login")).json();
  one("#local").hidden = !local;
  one("#providers").replaceChildren(...providers.map(provider => {
    const button = make("button", { type: "button", className: "button primary" }, `Log in with ${provider.name}`);
    button.onclick = () => whileBusy(button, () => redirect(provider));
    return button;
  }));
  const input = /** @type {HTMLInputElement} */ (one("#login input"));
  one("#login form button").classList.toggle("primary", providers.length === 0);
  one("#login form").onsubmit = event => {
    event.preventDefault();
    whileBusy(one("#login form button"), async () => {
      const token = input.value.trim();
      if (!/^[!-~]+$/.test(token)) throw Error("this is not an API key; paste the whole key, which starts with cmtp_");
      await request("/session", {}, { token });
      credential.set(token);
      input.value = "";
      await enter();
    });
  };
  one("#login").hidden = false;
}

/** Starts the authorization code flow with PKCE. @param {Provider} provider */
async function redirect(provider) {
  const { oauth, server } = await discover(provider);
  /** @type {Attempt} */
  const attempt = {
    provider,
    verifier: oauth.generateRandomCodeVerifier(),
    state: oauth.generateRandomState(),
    nonce: oauth.generateRandomNonce(),
    view: location.hash,
  };
  const url = new URL(server.authorization_endpoint);
  if (!["https:", new URL(provider.issuer).protocol].includes(url.protocol)) throw Error(`${provider.name} has no HTTPS page for logins`);
  const parameters = {
    client_id: provider.client,
    redirect_uri: `${location.origin}/`,
    response_type: "code",
    scope: provider.scope,
    code_challenge: await oauth.calculatePKCECodeChallenge(attempt.verifier),
    code_challenge_method: "S256",
    state: attempt.state,
    nonce: attempt.nonce,
  };
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  sessionStorage.setItem("attempt", JSON.stringify(attempt));
  location.assign(url);
}

/**
 * Returns the ID token. Many providers' access tokens are opaque, so that the node could not verify them.
 * @param {Attempt} attempt
 * @param {URLSearchParams} response
 * @returns {Promise<string>}
 */
async function redeem({ provider, verifier, state, nonce }, response) {
  const { oauth, server, options } = await discover(provider);
  const client = { client_id: provider.client };
  try {
    const valid = oauth.validateAuthResponse(server, client, response, state);
    const tokens = await oauth.authorizationCodeGrantRequest(server, client, oauth.None(), valid, `${location.origin}/`, verifier, options);
    return (await oauth.processAuthorizationCodeResponse(server, client, tokens, { expectedNonce: nonce, requireIdToken: true })).id_token;
  } catch (cause) {
    const { error, error_description: description, message } = /** @type {Record<string, string>} */ (cause);
    throw Error(`the login with ${provider.name} failed: ${description ?? error ?? message}`, { cause });
  }
}

/** @param {Provider} provider */
async function discover({ name, issuer }) {
  const oauth = await import("./vendor/oauth4webapi.js");
  const url = new URL(issuer);
  // The node accepts plain HTTP only for a provider on this machine.
  const options = { [oauth.allowInsecureRequests]: url.protocol === "http:" };
  try {
    return { oauth, options, server: await oauth.processDiscoveryResponse(url, await oauth.discoveryRequest(url, options)) };
  } catch (cause) {
    throw Error(`can't read the settings of ${name}; it must be reachable, and allow requests from ${location.origin}`, { cause });
  }
}
