// The members of a cluster, as a caller can see them. `cluster.rs` writes these types.

import { ask, node } from "./door.js";
import { banner, button, card, code, facts, heading, id, make, moment, pill, quiet, refresh, table } from "./elements.js";

/** @import { Tone } from "./elements.js" */
/** @typedef {{ id: string, key?: string, state: "signed" | "missing" | "invalid" | "unchecked", time?: number }} Member */
/** @typedef {{ size: number, connected: string, members: Member[], has_majority?: boolean, refused?: string }} Cluster */

export async function cluster() {
  /** @type {Cluster} */
  const view = await (await ask("cluster")).json();
  const title = heading("Cluster", "A member cosigns a checkpoint of the log once it has stored all entries under it.");
  if (view.members.length === 0) {
    return [title, banner("plain", "This looks like a single node.", "No member of a cluster has cosigned its newest checkpoint.")];
  }
  const rows = view.members.map(it => [
    make("b", {}, `Member ${it.id}`), pill(STATES[it.state].tone, STATES[it.state].text), it.time ? moment(it.time * 1000) : "", it.key ? id(it.key) : "",
  ]);
  return [
    title,
    verdict(view),
    card(view.refused ? "Members that cosigned" : "Voters", table(["Member", "Newest checkpoint", "Signed", "Key"], rows),
      quiet(view.refused ? "" : "The door checked the signatures, not this browser. ",
        "Only the operator can see roles and reachability, with ", code("cmtpd cluster status"), ".")),
    card("Connection", facts({ "Node": id(node.did), "Addresses": code(node.address.replaceAll(",", ", ")), "Connected to": code(view.connected) })),
  ];
}

/** @param {Cluster} view */
function verdict({ size, members, has_majority, refused }) {
  const again = button("Refresh", refresh);
  if (refused) return banner("open", "The signatures were not checked, because the list of voters is missing.", refused, again);
  const signed = members.filter(it => it.state === "signed").length;
  const text = `${signed} of ${members.length} voters have cosigned the newest checkpoint, which covers ${size.toLocaleString("en")} entries.`;
  return has_majority ? banner("good", "✓ A majority has the log", text, again) : banner("open", "? No majority has cosigned yet", text, again);
}

/** @type {Record<Member["state"], { tone: Tone, text: string }>} */
const STATES = {
  signed: { tone: "good", text: "Cosigned" },
  missing: { tone: "open", text: "No signature yet" },
  invalid: { tone: "bad", text: "Invalid signature" },
  unchecked: { tone: "plain", text: "Not checked" },
};
