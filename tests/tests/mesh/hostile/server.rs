//! A real forwarder calls a mock server, whose responses and log break the rules.

use std::fs;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use cmtp_codec::log::{Checkpoint, Growth, NoteKind, NoteSigner, log_origin};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{
    Assembler, Chain, Digest, Entry, Frame, FrameReader, KeyList, Layer, Link, Part,
    ProcessVerdict, Receipt, Seal, SigningKey, Source, Statement,
};
use cmtp_spec::{
    EntryFlags, EntryType, FieldIndex, JournalMode, LayerFlags, Opcode, SettingId, Status, Step,
    binding, limits,
};
use cmtp_tests::mesh::{PERMIT_ALL, forwarded, write_peer};
use cmtp_tests::wire::{Answer, Wire, now, salt, signed};
use cmtp_tests::{Home, Node, Verdict, forged, until};
use quinn::{Connection, Endpoint};
use serde_json::Value;

use super::{new_key, parts};

#[tokio::test(flavor = "multi_thread")]
async fn unusable_response_becomes_502_and_leaves_the_audit_sound() {
    let scene = Scene::start().await;
    let honest = scene.call("0xSW:honest").await;
    assert_eq!((honest.status(), honest.replay.forwarding().unwrap().vouched), (Status::OK, 3..6));

    // The target names the fault, and `detail` shows that the forwarder found no other.
    let cases = [
        ("0xSW:no-commit", "layer 5 is missing"),
        ("0xS:extra-commit", "layer 5 is commit"),
        ("0xEW:publish", "layer 4 is publish"),
        ("0xS:second-hop", "the peer forwarded the request"),
        ("0xS:forwarders-key", "claims to be this node's"),
        ("0xSW:forwarders-key", "claims to be this node's"),
        ("0xS:bad-seal", "the seal hash does not match"),
        ("0xSW:bad-seal", "the seal hash does not match"),
        ("0xSW:foreign-key", "not a layer key"),
        ("0xS:unjournalled", "has not journalled it"),
        ("0xSW:unjournalled", "has not journalled it"),
        ("0xSW:outer-opcode", "another opcode"),
        ("0xS:admit-401", "status 401"),
        ("0xSW:admit-401", "status 401"),
        ("0xSW:admit-421", "status 421"),
        ("0xS:admit-511", "status 511"),
        ("0xSW:sealed-admit", "layer 4 is segment"),
        ("0xS:sealed-end", "not the last segment"),
    ];
    for (target, cause) in cases {
        let answer = scene.call(target).await;
        // [MSH-17] [MSH-19] No layer of the server is passed on.
        let links = &answer.replay.message.links;
        let added: Vec<_> =
            links[3..].iter().map(|it| (it.step(), it.status().0, it.actor())).collect();
        let shop = links[1].actor();
        assert_eq!(added, [(Step::ADMIT, 502, shop), (Step::CHECK, 502, shop)], "{target}");
        assert_eq!(answer.replay.process, ProcessVerdict::Follows, "{target}");
        assert_eq!(answer.replay.forwarding().unwrap().seal, None, "{target}");

        let check = answer.last();
        let detail = check.text(FieldIndex::DETAIL).unwrap();
        assert!(detail.contains(cause), "{target}: {detail}");

        // [MSH-24] The server may have executed a write.
        assert_eq!(
            check.value(FieldIndex::OUTCOME_UNKNOWN).is_some(),
            target.contains("W:"),
            "{target}"
        );
        assert_eq!(check.value(FieldIndex::NO_EFFECT), None, "{target}");
        let (evidence, sent) = (check.data().unwrap(), scene.bank.last_response.lock().unwrap());
        assert!(!evidence.is_empty() && sent.starts_with(evidence), "{target}");
    }
    scene.audit();
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_response_is_not_journalled_in_clear() {
    // [MSH-19] [WHD-6]
    let scene = Scene::start().await;
    let answer = scene.call("0xSW:no-commit").await;
    assert!(answer.last().data().unwrap().windows(7).any(|it| it == b"hunter2"));
    let home = Home::new();
    let data = scene.shop.data().to_str().unwrap();
    for (text, is_stored) in [("--text=no-commit", true), ("--text=hunter2", false)] {
        let found = home.cmtp(["audit", "entries", data, text]).stdout;
        assert_eq!(!found.is_empty(), is_stored, "{text}");
    }
    scene.audit();
}

#[tokio::test(flavor = "multi_thread")]
async fn forked_log_stops_forwarding_until_the_operator_accepts_it() {
    // [MSH-5]
    let scene = Scene::start().await;
    scene.bank.show_log(b"another first entry");
    until("the shop reports the fork", async || scene.link_state() == "forked").await;

    // The conflict is remembered, although the server returns to the known log.
    scene.bank.show_log(FIRST_ENTRY);
    let scene = scene.restarted().await;
    until("the shop still reports the fork", async || scene.link_state() == "forked").await;
    let answer = scene.call("0xSW:honest").await;
    // [MSH-8]
    assert_eq!((answer.last().step, answer.status()), (Step::FORWARD, Status::UNAVAILABLE));
    assert!(answer.last().value(FieldIndex::NO_EFFECT).is_some());

    assert!(scene.shop.cmtpd(&["peer", "accept", "bank"]).status.success());
    scene.until_forwarding().await;
    scene.audit();
}

/// A shop whose peer is a mock, and a caller at the shop.
struct Scene {
    shop: Node,
    bank: Arc<MockServer>,
    wire: Wire,
    caller: SigningKey,
    token: String,
}

impl Scene {
    async fn start() -> Self {
        let (shop, bank, caller) = (Node::start(""), MockServer::start(), new_key());
        let (did, address) = (caller.public().to_string(), bank.endpoint.local_addr().unwrap());
        fs::write(shop.data().join("policies/all.cedar"), PERMIT_ALL).unwrap();
        let settings = format!("address = \"{address}\"\ncallers = [\"{did}\"]");
        write_peer(shop.data(), "bank", &bank.did(), &settings, "");
        let token = shop.grant(&did, &["--read", "0xP:**", "--write", "0xP:**"]);
        let scene = Self { wire: Wire::connect(&shop).await, shop, bank, caller, token };
        scene.until_forwarding().await;
        scene
    }

    async fn restarted(mut self) -> Self {
        self.shop.kill();
        self.shop.restart();
        self.wire = Wire::connect(&self.shop).await;
        self
    }

    async fn until_forwarding(&self) {
        until("the shop forwards", async || self.call("0xS:honest").await.status() == Status::OK)
            .await;
    }

    async fn call(&self, inner: &str) -> Answer {
        let origin = self.wire.origin(&self.caller, &forwarded(&self.bank.did(), inner));
        let auth = self.wire.auth(&self.token, &self.caller);
        self.wire.exchange(&[auth], &signed(origin, &self.caller)).await.answer()
    }

    fn link_state(&self) -> Value {
        let listed = self.shop.cmtpd(&["peer", "list", "--json"]).stdout;
        serde_json::from_slice::<Value>(&listed).unwrap_or_default()["link"].take()
    }

    fn audit(mut self) {
        self.shop.kill();
        Verdict::of(self.shop.data(), &self.shop.did, "").assert_sound();
    }
}

/// A server that accepts every link, and commits the fault that a request's inner target names.
struct MockServer {
    endpoint: Endpoint,
    /// The seed of the key that serves every use.
    seed: [u8; 32],
    /// The tree hash of its log, which has one entry.
    tree: Mutex<Digest>,
    links: Mutex<Vec<Connection>>,
    last_response: Mutex<Bytes>,
}

impl MockServer {
    fn start() -> Arc<Self> {
        let seed = Digest::of(&salt().0).0;
        let server = Arc::new(Self {
            endpoint: forged::endpoint(&SigningKey::from_seed(&seed).unwrap(), binding::PEER_ALPN),
            seed,
            tree: Mutex::new(Digest::of(FIRST_ENTRY)),
            links: Mutex::default(),
            last_response: Mutex::default(),
        });
        let shared = Arc::clone(&server);
        tokio::spawn(async move {
            while let Some(incoming) = shared.endpoint.accept().await {
                let server = Arc::clone(&shared);
                tokio::spawn(async move { server.serve(incoming.await.ok()?).await });
            }
        });
        server
    }

    fn key(&self) -> SigningKey {
        SigningKey::from_seed(&self.seed).unwrap()
    }

    fn did(&self) -> String {
        self.key().public().to_string()
    }

    /// Replaces the log's only entry, and closes the links so that the forwarder sees that.
    fn show_log(&self, entry: &[u8]) {
        *self.tree.lock().unwrap() = Digest::of(entry);
        self.links.lock().unwrap().drain(..).for_each(|link| link.close(0_u32.into(), b""));
    }

    /// Serves one link until it ends.
    async fn serve(&self, link: Connection) -> Option<()> {
        self.links.lock().unwrap().push(link.clone());
        let (mut control, mut bytes) = (link.open_uni().await.ok()?, BytesMut::from(&[0][..]));
        Frame::Settings(Vec::new()).encode(&mut bytes);
        Frame::Keys(KeyList::sign_single(&self.key())).encode(&mut bytes);
        control.write_all(&bytes.split()).await.ok()?;

        let (mut theirs, mut reader) = (link.accept_uni().await.ok()?, FrameReader::new(1));
        theirs.read_exact(&mut [0]).await.ok()?;
        let settings = loop {
            match reader.next_frame().unwrap() {
                Some(Frame::Settings(settings)) => break settings,
                Some(other) => panic!("SETTINGS expected, {other:?} found"),
                None => reader.push_bytes(theirs.read_chunk(4096, true).await.ok()??.bytes),
            }
        };
        let &(_, old) = settings.iter().find(|(id, _)| *id == SettingId::LOG_SIZE).unwrap();
        Frame::Checkpoint(Box::new(self.growth(old))).encode(&mut bytes);
        control.write_all(&bytes).await.ok()?;

        loop {
            let (mut send, mut request) = link.accept_bi().await.ok()?;
            let response = self.respond(request.read_to_end(1_000_000).await.ok()?);
            self.last_response.lock().unwrap().clone_from(&response);
            // The forwarder may stop reading at the first fault.
            let _stopped = send.write_all(&response).await;
            let _stopped = send.finish();
        }
    }

    fn growth(&self, old: u64) -> Growth {
        let origin = log_origin(&self.key().public(), 0);
        let signer = NoteSigner::new(origin.clone(), NoteKind::Ed25519, self.key()).unwrap();
        let checkpoint = Checkpoint { origin, size: 1, root: *self.tree.lock().unwrap() };
        Growth { old, path: Vec::new(), checkpoint: checkpoint.sign(&signer) }
    }

    fn respond(&self, request: Vec<u8>) -> Bytes {
        let request = parts(Assembler::new(Source::Request, limits::BODY_MAX).on_link(), request);
        let [Part::Link(origin), Part::Link(admit), Part::Link(forward)] = &request[..] else {
            panic!("three layers expected, {request:?} found");
        };
        let inner = ForwardedTarget::of(origin.layer().unwrap()).unwrap().inner;
        let (_, fault) = inner.target().split_once(':').unwrap();
        let layers = self.layers(fault, inner.is_write(), forward);

        let (mut chain, mut bytes) = (Chain::default(), BytesMut::new());
        for link in [origin, admit, forward] {
            chain.push(link).unwrap();
        }
        for layer in &layers {
            chain.append(layer).unwrap();
            layer.encode(&mut bytes);
        }
        let key = if fault == "foreign-key" { new_key() } else { self.key() };
        let status = layers.iter().map(|it| it.status).rfind(|it| *it != Status::NONE);
        let (entry_type, seal) = match fault {
            "sealed-admit" | "sealed-end" => {
                (EntryType::SEGMENT, chain.interim_seal(&key.public()))
            }
            "bad-seal" => (EntryType::EXCHANGE, Digest::of(b"other layers")),
            _ if inner.is_write() => (EntryType::OUTCOME, chain.seal(&key.public())),
            _ => (EntryType::EXCHANGE, chain.seal(&key.public())),
        };
        let entry = Entry {
            entry_type,
            opcode: if fault == "outer-opcode" { Opcode::PW } else { inner.opcode() },
            flags: EntryFlags(0),
            status: status.unwrap_or(Status::NONE),
            layers: chain.length(),
            time: now(),
            message_id: origin.layer().unwrap().fixed(FieldIndex::MESSAGE_ID).unwrap(),
            seal,
        };
        let mode = if fault == "unjournalled" { JournalMode::NONE } else { JournalMode::WAL };
        let seal =
            Seal { receipt: Some(receipt(&entry, mode, &key)), ..Seal::new(key.public(), seal) };
        let frame = if entry_type == EntryType::SEGMENT { Frame::Interim } else { Frame::Seal };
        frame(Box::new(seal)).encode(&mut bytes);
        bytes.freeze()
    }

    /// Returns the layers that follow `forward`.
    fn layers(&self, fault: &str, is_write: bool, forward: &Link) -> Vec<Layer> {
        let time = now();
        let layer = |step| Layer::new(step, self.key().public(), time, salt());
        let (admit, commit) = (layer(Step::ADMIT), layer(Step::COMMIT));
        let serve = layer(Step::SERVE).with_status(Status::OK).with_body(salt(), "paid");
        if let Some(status) = fault.strip_prefix("admit-") {
            return vec![admit.with_status(Status(status.parse().unwrap()))];
        }
        let mut layers = match fault {
            "no-commit" => return vec![admit, serve.with_body(salt(), "access_token=hunter2")],
            "extra-commit" => return vec![admit, serve, commit],
            "second-hop" => {
                return vec![admit, layer(Step::FORWARD).with_status(Status::UNAVAILABLE)];
            }
            // No segment with `cut` could follow these interim seals.
            "sealed-admit" => return vec![admit],
            "sealed-end" => {
                return vec![admit, serve, layer(Step::SEGMENT).with_flag(LayerFlags::COMPLETE)];
            }
            "publish" => vec![admit, layer(Step::PUBLISH).with_status(Status::OK)],
            "forwarders-key" => vec![admit, Layer { actor: forward.actor(), time: 1, ..serve }],
            _ => vec![admit, serve],
        };
        layers.extend(is_write.then_some(commit));
        layers
    }
}

/// Returns R0 for a commit with only this entry.
fn receipt(entry: &Entry, mode: JournalMode, key: &SigningKey) -> Receipt {
    let statement = Statement {
        log_origin: log_origin(&key.public(), 0),
        first_index: (mode == JournalMode::WAL).then_some(1),
        count: 1,
        root: entry.leaf(),
        mode,
        time: entry.time,
        merge_delay: 0,
    };
    Receipt {
        signature: statement.sign(key),
        statement,
        entry_type: entry.entry_type,
        opcode: entry.opcode,
        entry_flags: entry.flags,
        message_id: entry.message_id,
        offset: 0,
        path: Vec::new(),
    }
}

const FIRST_ENTRY: &[u8] = b"the first entry";
