//! Journals that no correct node writes, generated without running nodes.

use cmtp_client::policy::Policies;
use cmtp_codec::mesh::{PeerList, PeerSeal, PeerSettings};
use cmtp_codec::{Chain, Digest, Entry, Field, Layer, Salt, SigningKey};
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, Opcode, Status, Step, binding};
use cmtp_tests::Verdict;
use cmtp_tests::archive::{Archive, Maker, Plan};
use tempfile::TempDir;

use super::Compared;

/// A forwarder and a server with simulated journals.
struct Journals {
    shop: Maker,
    bank: Maker,
    folder: TempDir,
}

/// The three layers of a write, and the forwarder's intent if it has one.
#[derive(Clone)]
struct Write {
    layers: Vec<Layer>,
    intent: Option<PeerSeal>,
}

/// The server's layers after those of the request, and its seal.
type Response = (Vec<Layer>, PeerSeal);

impl Journals {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let plan = Plan { entries: 0, file_entries: 1000, commit_entries: 1, is_archive: false };
        let shop = Maker::with_seeds(&folder.path().join("shop"), plan, [[11; 32], [12; 32]]);
        let mut bank = Maker::new(&folder.path().join("bank"), plan);
        bank.note(EntryType::PEER_KEYS, &shop.key_list().to_bytes());
        Self { shop, bank, folder }
    }

    fn pass(&mut self, seconds: u64) {
        self.shop.time += seconds * 1_000_000;
        self.bank.time += seconds * 1_000_000;
    }

    /// Builds a write that the forwarder does not journal. `key` signs the forward layer.
    fn request(&mut self, inner: &str, vouched: Option<&str>, key: Option<&SigningKey>) -> Write {
        let bank = self.bank.node().public();
        let mut origin = self.shop.origin(&format!("0xPW:{}:{inner}", bank.multibase()));
        let digest = Field::digest(FieldIndex::POLICY_DIGEST, Policies::none().digest());
        let admit = self.shop.layer(Step::ADMIT).with_public(digest);
        let key = key.unwrap_or(self.shop.node());
        let mut forward = Layer::new(Step::FORWARD, key.public(), self.shop.time, SALT)
            .with_public(Field::key(FieldIndex::PEER, bank));
        if let Some(vouched) = vouched {
            forward = forward
                .with_private(SALT, Field::new(binding::VOUCHED, vouched.to_owned()).unwrap());
        }
        let mut chain = Chain::EMPTY;
        chain.append_signed(&mut origin, &SigningKey::from_seed(&[3; 32]).unwrap()).unwrap();
        chain.append(&admit).unwrap();
        chain.append_signed(&mut forward, key).unwrap();
        Write { layers: vec![origin, admit, forward], intent: None }
    }

    fn send(&mut self) -> Write {
        let Write { layers, .. } = self.request("0xS:pay", None, None);
        let intent =
            self.shop.commit_piece(&layers, entry(EntryType::INTENT, Opcode::PW, NONE), None);
        Write { layers, intent: Some(intent) }
    }

    fn execute(&mut self, write: &Write) -> Response {
        self.execute_admitted(write, self.bank.layer(Step::ADMIT))
    }

    fn execute_admitted(&mut self, write: &Write, admit: Layer) -> Response {
        let serve = self.bank.layer(Step::SERVE).with_status(Status::OK);
        let own = vec![admit, serve, self.bank.layer(Step::COMMIT)];
        self.respond(write, own, entry(EntryType::OUTCOME, Opcode::SW, NONE))
    }

    fn reject(&mut self, write: &Write, flags: EntryFlags) -> Response {
        let own = vec![self.bank.layer(Step::ADMIT).with_status(Status::FORBIDDEN)];
        self.respond(write, own, entry(EntryType::REFUSAL, Opcode::SW, flags))
    }

    fn respond(&mut self, write: &Write, own: Vec<Layer>, entry: Entry) -> Response {
        let seal = self.bank.commit_piece(&[&write.layers[..], &own].concat(), entry, None);
        (own, seal)
    }

    /// Journals the forwarder's outcome. Without a response, it has a stand-in admit layer.
    fn close(&mut self, write: &Write, response: Option<Response>, flags: EntryFlags) {
        let failed = |step| self.shop.layer(step).with_status(Status(504));
        let (served, check) = match response {
            Some((served, seal)) => (served, seal.add_to(self.shop.layer(Step::CHECK))),
            None => (vec![failed(Step::ADMIT)], failed(Step::CHECK)),
        };
        let layers = [&write.layers[..], &served, &[check]].concat();
        let earlier = write.intent.as_ref().map(|intent| (&intent.receipt, 3));
        self.shop.commit_piece(&layers, entry(EntryType::OUTCOME, Opcode::PW, flags), earlier);
    }

    fn call(&mut self) {
        let write = self.send();
        let response = self.execute(&write);
        self.close(&write, Some(response), NONE);
    }

    fn compare(self) -> Compared {
        let (shop, bank) = (self.shop.finish(), self.bank.finish());
        let pins = [shop.node, bank.node].map(|node| node.to_string());
        Compared::of([&shop.folder, &bank.folder], &["--pin", &pins[0], "--pin", &pins[1]])
    }

    fn audit_bank(self, flags: &str) -> Verdict {
        let Archive { folder, node, .. } = self.bank.finish();
        let verdict = Verdict::of(&folder, &node.to_string(), flags);
        drop(self.folder);
        verdict
    }
}

#[test]
fn compare_reports_each_contradiction_once() {
    // [AUD-21] [MSH-23]
    let mut journals = Journals::new();
    let twice = journals.send();
    let response = journals.execute(&twice);
    journals.execute(&twice);
    journals.close(&twice, Some(response), NONE);

    for flags in [EntryFlags::NO_EFFECT, NONE] {
        let late = journals.send();
        let response = journals.reject(&late, EntryFlags::CLAIMS_ID);
        journals.close(&late, Some(response), flags);
        journals.execute(&late);
    }

    let unrecorded = journals.request("0xS:pay", None, None);
    journals.execute(&unrecorded);
    // Anyone with a link can cause a rejection, so it proves nothing about the forwarder.
    let rejected = journals.request("0xS:pay", None, None);
    journals.reject(&rejected, EntryFlags::CLAIMS_ID);
    journals.call();

    let compared = journals.compare();
    let expected = ["executed-twice", "effect-denied", "other-response", "forwarder-lacks"];
    assert_eq!(compared.findings(), expected);
    assert_eq!((compared.exit, compared.count("matched")), (4, 1));
}

#[test]
fn an_erasure_does_not_hide_a_denied_effect() {
    // [AUD-21]
    let mut journals = Journals::new();
    let denied = journals.send();
    journals.execute(&denied);
    journals.close(&denied, None, EntryFlags::NO_EFFECT);
    let begin = denied.intent.as_ref().unwrap().receipt.index().unwrap();
    journals.call();
    let pieces = format!("pieces {begin}-{}\n", begin + 1);
    journals.shop.note(EntryType::EXPIRED, pieces.as_bytes());
    let (shop, bank) = (journals.shop.finish(), journals.bank.finish());
    let file = cmtp_tests::files(&shop.folder, &["keys"])
        .into_iter()
        .find(|it| it.parent().unwrap().ends_with("journal"));
    let mut keys = std::fs::read(file.as_ref().unwrap()).unwrap();
    keys[64 * usize::try_from(begin).unwrap()..][..128].fill(0);
    std::fs::write(file.unwrap(), keys).unwrap();
    assert_eq!(Compared::of([&shop.folder, &bank.folder], &[]).findings(), ["effect-denied"]);
}

#[test]
fn a_forwarder_may_vouch_only_for_its_listed_callers_and_their_groups() {
    // [POL-18]
    let caller = SigningKey::from_seed(&[3; 32]).unwrap().public().to_string();
    let admins = Some(r#"{"groups":["admins"],"attributes":{}}"#);
    for (callers, vouched, findings) in
        [(&caller[..], None, 0), ("buyers", None, 1), (&caller, admins, 1)]
    {
        let mut journals = Journals::new();
        let mut peer = PeerSettings::new("bank", journals.bank.node().public());
        peer.address = Some("127.0.0.1:1".to_owned());
        peer.callers = [callers.to_owned()].into();
        peer.vouch = ["admins".to_owned()].into();
        journals.shop.note(EntryType::PEERS, &PeerList::new(vec![peer]).unwrap().to_note());
        let Write { layers, .. } = journals.request("0xS:pay", vouched, None);
        journals.shop.commit_piece(&layers, entry(EntryType::INTENT, Opcode::PW, NONE), None);
        let Archive { folder, node, .. } = journals.shop.finish();
        let found = Verdict::of(&folder, &node.to_string(), "--policies journal").findings();
        assert_eq!(found.len(), findings, "{found:?}");
    }
}

#[test]
fn compare_shows_what_the_server_did_with_unknown_writes() {
    // [AUD-22]
    let mut journals = Journals::new();
    let [done, rejected, expired] = [(); 3].map(|()| journals.send());
    journals.reject(&done, NONE);
    journals.execute(&done);
    journals.reject(&rejected, EntryFlags::CLAIMS_ID);
    journals.pass(700);
    let recent = journals.send();
    journals.reject(&recent, NONE);
    for write in [&done, &rejected, &expired, &recent] {
        journals.close(write, None, EntryFlags::OUTCOME_UNKNOWN);
    }
    // The forwarder's journal ends with one write open, and before the intent of another.
    let open = journals.send();
    let later = journals.request("0xS:pay", None, None);
    journals.execute(&open);
    journals.execute(&later);

    let compared = journals.compare();
    assert_eq!((compared.exit, compared.findings()), (0, vec![]));
    let unknown = compared.json["directions"][0]["unknown"].as_array().unwrap();
    let results: Vec<_> = unknown.iter().map(|it| it["result"].as_str().unwrap()).collect();
    assert_eq!(results, ["done", "not-done", "not-done", "undetermined"]);
    assert_eq!(unknown[0]["server_status"], 200);
    assert_eq!((compared.count("pending"), compared.count("matched")), (2, 0));
}

#[test]
fn an_admitted_request_needs_a_key_of_its_forwarder() {
    // [AUD-18] [MSH-10]
    let mut journals = Journals::new();
    let stranger = SigningKey::from_seed(&[99; 32]).unwrap();
    let [rejected, admitted] = [(); 2].map(|()| journals.request("0xS:pay", None, Some(&stranger)));
    journals.call();
    journals.reject(&rejected, EntryFlags::CLAIMS_ID);
    let index = journals.bank.next_index();
    journals.execute(&admitted);
    journals.audit_bank("").assert_finds(&format!("{index} foreign-forwarder"), "key list");
}

#[test]
fn a_served_request_is_evaluated_with_the_peers_rights() {
    // [AUD-19] [MSH-11] [MSH-12]
    let mut journals = Journals::new();
    let mut peer = PeerSettings::new("shop", journals.shop.node().public());
    peer.write.push("0xS:pay".to_owned());
    let permit = r#"permit (principal in Group::"buyers", action, resource);"#;
    peer.policies.insert("a.cedar".to_owned(), permit.to_owned());
    let digest = Policies::of(&peer.policy_files().unwrap()).unwrap().digest();
    journals.bank.note(EntryType::PEERS, &PeerList::new(vec![peer]).unwrap().to_note());

    let execute = |journals: &mut Journals, inner, vouched, digest: Digest| {
        let write = journals.request(inner, vouched, None);
        let admit = journals
            .bank
            .layer(Step::ADMIT)
            .with_public(Field::digest(FieldIndex::POLICY_DIGEST, Policies::none().digest()))
            .with_public(Field::new(binding::PEER_POLICY_DIGEST, digest.0.to_vec()).unwrap())
            .with_public(Field::bytes(FieldIndex::POLICIES, "0xS:pay a#0"));
        journals.execute_admitted(&write, admit).1.receipt.index().unwrap()
    };
    let buyer = Some(r#"{"groups":["buyers"],"attributes":{}}"#);
    execute(&mut journals, "0xS:pay", buyer, digest);
    let mut expected = vec![
        (execute(&mut journals, "0xS:pay", None, digest), "evaluate to \"denied\""),
        (execute(&mut journals, "0xS:loans", buyer, digest), "outside the peer's scope"),
        (execute(&mut journals, "0xS:pay", buyer, Digest([9; 32])), "unknown-policies"),
    ];
    // A request that was in flight during the removal is still correct.
    journals.bank.note(EntryType::PEERS, &PeerList::default().to_note());
    execute(&mut journals, "0xS:pay", buyer, digest);
    journals.pass(61);
    expected.push((execute(&mut journals, "0xS:pay", buyer, digest), "not a peer"));

    let findings = journals.audit_bank("--policies journal").findings();
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
    for (finding, (index, part)) in findings.iter().zip(expected) {
        assert!(finding.starts_with(&format!("{index} ")) && finding.contains(part), "{finding}");
    }
}

const fn entry(entry_type: EntryType, opcode: Opcode, flags: EntryFlags) -> Entry {
    Entry { opcode, flags, ..Maker::entry(entry_type) }
}

const NONE: EntryFlags = EntryFlags(0);
const SALT: Salt = Salt([6; 16]);
