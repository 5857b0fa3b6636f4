//! A mock forwarder calls a real server, with links and chains that break the rules.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_codec::http::{Attribution, DoorUser};
use cmtp_codec::mesh::link_payload;
use cmtp_codec::{
    Assembler, Auth, Chain, Digest, Field, Frame, KeyList, Layer, Link, ListedKey, Message, Part,
    ProcessVerdict, PublicKey, SigningKey, Source, Unverified,
};
use cmtp_spec::{
    CloseCode, ConnectionKind, EntryFlags, FieldIndex, KeyUse, SettingId, Status, Step, binding,
    limits, uses,
};
use cmtp_tests::clock::Clock;
use cmtp_tests::mesh::{Counter, FORWARDABLE, PERMIT_ALL, forwarded, write_peer};
use cmtp_tests::readers::assert_readers_name;
use cmtp_tests::wire::{self, Answer, Ending, Wire, client_config, now, salt};
use cmtp_tests::{Node, Verdict, until};
use quinn::{ConnectionError, ReadError, ReadToEndError, SendStream, TransportConfig};

use super::{new_key, parts};

#[tokio::test]
async fn link_needs_a_peers_proof_and_its_newest_list() {
    // [MSH-4]
    let (mut bank, mut shop) = (Node::start(""), MockForwarder::new());
    let first = shop.join(&bank, "shop", "").await;
    let (stranger, root) = (MockForwarder::new(), shop.root.public());
    let server = first.wire.root();

    assert!(stranger.link(&bank).await.rejection().await.contains("not a peer"));
    let forged = KeyList { root, ..stranger.keys.clone() };
    let cases = [
        ("a list that the root did not sign", &forged, &stranger.tls, server, "not validly signed"),
        ("a proof for another server", &shop.keys, &shop.tls, root, "not validly signed"),
        ("a stranger's key", &shop.keys, &stranger.tls, server, "not valid now"),
        ("a layer key", &shop.keys, &shop.layer, server, "not valid now"),
    ];
    for (case, keys, key, server, reason) in cases {
        let link = MockLink::open(&bank, keys, |exporter| proof(key, exporter, server, root)).await;
        assert!(link.rejection().await.contains(reason), "{case}");
    }
    let replayed = MockLink::open(&bank, &shop.keys, |_| first.proof.clone()).await;
    assert!(replayed.rejection().await.contains("not validly signed"));

    // A newer list ends the old key's link. [MSH-3] The old list opens no other.
    let old = shop.rotate();
    assert_eq!(shop.link(&bank).await.status(&shop.request(&bank, "0xS:echo")).await, Status::OK);
    assert!(first.rejection().await.contains("not valid now"));
    assert!(old.link(&bank).await.rejection().await.contains("newer key list"));

    bank.kill();
    bank.restart();
    assert!(old.link(&bank).await.rejection().await.contains("newer key list"));
    audit(bank);
}

#[tokio::test]
async fn malformed_chain_is_reset() {
    // [MSH-9]
    let (bank, shop) = (Node::start(""), MockForwarder::new());
    let link = shop.join(&bank, "shop", "").await;
    let (server, elsewhere) = (link.wire.root().multibase(), new_key().public());
    let edited = |edit: &dyn Fn(&mut Vec<Layer>)| {
        let mut layers = shop.unsigned(&bank, &forwarded(&bank.did, "0xSW:0x001:order"));
        edit(&mut layers);
        shop.sign(layers)
    };
    let banks_key = link.wire.keys.keys.iter().find(|it| it.key_use == KeyUse::LAYER).unwrap().key;
    let mut cases = vec![
        ("the origin alone", edited(&|it| it.truncate(1))),
        ("no forward layer", edited(&|it| it.truncate(2))),
        ("a fourth layer", edited(&|it| it.push(it[1].clone()))),
        ("resolve in place of admit", edited(&|it| it[1].step = Step::RESOLVE)),
        ("serve in place of forward", edited(&|it| it[2].step = Step::SERVE)),
        ("a rejecting admit layer", edited(&|it| it[1].status = Status::FORBIDDEN)),
        ("a forward layer with 200", edited(&|it| it[2].status = Status::OK)),
        ("an admit layer in the server's name", edited(&|it| it[1].actor = banks_key)),
        ("no peer", edited(&|it| it[2].public.clear())),
        ("another peer", edited(&|it| it[2].public[0] = Field::key(FieldIndex::PEER, elsewhere))),
        ("an origin that its actor did not sign", edited(&|it| it[0].actor = elsewhere)),
        ("a forward layer that its actor did not sign", edited(&|it| it[2].actor = elsewhere)),
    ];

    let mut unsigned_origin = shop.unsigned(&bank, &forwarded(&bank.did, "0xS:echo"));
    let mut unsigned_forward = unsigned_origin.clone();
    unsigned_forward[0] = wire::signed(unsigned_forward[0].clone(), &shop.caller);
    let mut chain = Chain::default();
    chain.append(&unsigned_origin[0]).unwrap();
    chain.append(&unsigned_origin[1]).unwrap();
    chain.append_signed(&mut unsigned_origin[2], &shop.layer).unwrap();
    cases.extend([
        ("an unsigned origin", unsigned_origin),
        ("an unsigned forward layer", unsigned_forward),
    ]);

    let elsewhere = elsewhere.multibase();
    let targets = [
        format!("0xPW:{server}:0xSW:order"),
        format!("0xP:{server}:0xSW:order"),
        format!("0xP:{server}:0xP:{elsewhere}:0xS:echo"),
        format!("0xP:{server}:0xI:status"),
        format!("0xP:{server}:0xC:status"),
        format!("0xP:{elsewhere}:0xS:echo"),
        "0xS:echo".to_owned(),
    ];
    cases.extend(targets.iter().map(|it| (it.as_str(), shop.sign(shop.unsigned(&bank, it)))));
    for (case, layers) in cases {
        let ending = link.send(&layers).await;
        assert!(matches!(ending, Ending::Reset(_)), "{case}: {ending:?}");
    }

    assert_eq!(link.status(&shop.request(&bank, "0xS:0x001:order")).await, Status::NOT_FOUND);
    assert!(link.status(&edited(&|_| ())).await < Status::BAD_REQUEST);
    audit(bank);
}

#[tokio::test]
async fn only_the_audience_forwards_an_origin_and_only_with_a_current_key() {
    // [MSH-10]
    let service = Counter::start();
    let bank = Node::start(&service.routes("peers = true"));
    let (mut shop, rival) = (MockForwarder::new(), MockForwarder::new());
    let rivals_link = rival.join(&bank, "rival", "").await;
    let old = shop.rotate();
    let link = shop.join(&bank, "shop", "").await;

    // The rival sends the shop's chain as it is, and then with layers of its own.
    let payment = shop.request(&bank, "0xSW:pay");
    let mut stolen = rival.unsigned(&bank, "0xS:echo");
    stolen[0] = payment[0].clone();
    for layers in [&payment, &rival.sign(stolen)] {
        let answer = rivals_link.send(layers).await.answer();
        assert_eq!((answer.status(), claims_id(&answer)), (Status::WRONG_AUDIENCE, false));
    }
    assert_eq!((link.status(&payment).await, service.count(BODY)), (Status::OK, 1));
    // The recorded response is for the audience alone.
    assert_eq!(rivals_link.status(&payment).await, Status::WRONG_AUDIENCE);

    let target = forwarded(&bank.did, "0xSW:pay");
    let mut old_admit = shop.unsigned(&bank, &target);
    old_admit[1].actor = old.layer.public();
    let mut old_forward = old.unsigned(&bank, &target);
    old_forward[1].actor = shop.layer.public();
    let mut rivals_key = rival.unsigned(&bank, &target);
    rivals_key[0] = shop.request(&bank, "0xSW:pay").swap_remove(0);
    for layers in [shop.sign(old_admit), old.sign(old_forward), rival.sign(rivals_key)] {
        assert_eq!(link.status(&layers).await, Status::FORBIDDEN);
    }
    assert_eq!(service.count(BODY), 1);
    audit(bank);
}

#[tokio::test]
async fn peer_cannot_pass_for_the_listener() {
    // [DOR-9] [DOR-22] [MSH-9]
    let service = Counter::start();
    let mut bank = Node::start(&service.routes("peers = true"));
    let shop = MockForwarder::new();
    let link = shop.join(&bank, "shop", "").await;
    let in_node = Field::new(binding::DOOR_IN_NODE, "true").unwrap();
    for user in [DoorUser::of("api_key", "ada"), Attribution::unchecked_user()] {
        let mut layers = shop.unsigned(&bank, &forwarded(&bank.did, "0xS:pay"));
        layers[0] = layers[0].clone().with_private(salt(), user.field().unwrap());
        layers[1].public.push(Field::octet(FieldIndex::CONNECTION_KIND, ConnectionKind::DOOR.0));
        layers.iter_mut().for_each(|layer| layer.public.push(in_node.clone()));

        let mut unsigned = layers.clone();
        let mut chain = Chain::default();
        chain.append(&unsigned[0]).unwrap();
        chain.append(&unsigned[1]).unwrap();
        chain.append_signed(&mut unsigned[2], &shop.layer).unwrap();
        assert!(matches!(link.send(&unsigned).await, Ending::Reset(_)));

        // The server seals the peer's admit layer along with its own rejection.
        let answer = link.send(&shop.sign(layers)).await.answer();
        assert_eq!(answer.status(), Status::FORBIDDEN);
        assert_readers_name(&bank, &answer.replay, None);
    }
    assert!(service.counts().is_empty());
    bank.kill();
    let verdict = Verdict::of(bank.data(), &bank.did, "");
    verdict.assert_sound();
    // No origin counts as recorded by the node. The further one is the node's own login.
    assert_eq!(verdict.count("signed-by-caller"), verdict.count("signed-by-forwarder") + 1);
}

#[tokio::test]
async fn late_copy_of_a_rejected_write_is_not_executed() {
    // [MSH-23]
    let (mut bank, shop) = (Node::start(""), MockForwarder::new());
    let link = shop.join(&bank, "shop", "").await;
    let write = |target| shop.request(&bank, target);
    write_peer(bank.data(), "shop", &shop.did(), &format!("read = {FORWARDABLE}"), PERMIT_ALL);
    until("the shop may not write", async || {
        link.status(&write("0xSW:0x001:probe")).await == Status::FORBIDDEN
    })
    .await;

    // The first copy is held up on its link, one byte before its end.
    let (order, slow) = (write("0xSW:0x001:order"), shop.link(&bank).await);
    let (mut send, response) = slow.wire.open().await;
    let mut bytes = encoded(&order);
    let last = bytes.split_off(bytes.len() - 1);
    send.write_all(&bytes).await.unwrap();
    let rejected = link.send(&order).await.answer();
    assert_eq!((rejected.status(), claims_id(&rejected)), (Status::FORBIDDEN, true));

    shop.grant(&bank, "shop", "");
    until("the shop may write", async || {
        link.status(&write("0xSW:0x001:probe")).await < Status::BAD_REQUEST
    })
    .await;
    send.write_all(&last).await.unwrap();
    send.finish().unwrap();
    assert_recorded(&slow.read(&order, response).await.answer(), &rejected);

    bank.kill();
    bank.restart();
    let link = shop.link(&bank).await;
    assert_recorded(&link.send(&order).await.answer(), &rejected);
    assert_eq!(link.status(&shop.request(&bank, "0xS:0x001:order")).await, Status::NOT_FOUND);
    audit(bank);
}

#[tokio::test]
async fn recorded_response_outlasts_not_after_keys_and_removal() {
    // [MSH-22]
    let (service, clock, data) = (Counter::start(), Clock::new(), tempfile::tempdir().unwrap());
    let bank = clock.start(data.path(), &service.routes("peers = true")).unwrap();
    let mut shop = MockForwarder::new();
    let link = shop.join(&bank, "shop", "").await;
    let (payment, unsent) = (shop.request(&bank, "0xSW:pay"), shop.request(&bank, "0xSW:pay"));
    let paid = link.send(&payment).await.answer();
    assert_eq!(paid.status(), Status::OK);

    // Another forward layer makes it another request.
    let mut again = shop.unsigned(&bank, "0xS:echo");
    again[0] = payment[0].clone();
    assert_eq!(link.status(&shop.sign(again)).await, Status::ID_REUSED);

    clock.set("+10m");
    assert_eq!(link.status(&unsent).await, Status::TOO_LATE);
    assert_recorded(&link.send(&payment).await.answer(), &paid);

    shop.rotate();
    let link = shop.link(&bank).await;
    assert_recorded(&link.send(&payment).await.answer(), &paid);

    std::fs::remove_dir_all(bank.data().join("peers/shop")).unwrap();
    let read = shop.request(&bank, "0xS:echo");
    until("the shop is removed", async || link.status(&read).await == Status::FORBIDDEN).await;
    assert_recorded(&shop.link(&bank).await.send(&payment).await.answer(), &paid);
    assert_eq!(service.count(BODY), 1);

    // [MSH-4] A removed peer may link for `id-window`.
    clock.set("+2h");
    assert!(link.rejection().await.contains("not a peer"));
    assert!(shop.link(&bank).await.rejection().await.contains("not a peer"));
}

#[tokio::test]
async fn invented_callers_share_their_peers_quota() {
    // [MSH-13]
    let (bank, mut shop, rival) = (Node::start(""), MockForwarder::new(), MockForwarder::new());
    shop.join(&bank, "shop", "journal-max = 10_000").await;
    let mut statuses = Vec::new();
    for _ in 0..20 {
        shop.caller = new_key();
        statuses
            .push(shop.link(&bank).await.status(&shop.request(&bank, "0xSW:0x001:order")).await);
    }
    let accepted = statuses.iter().take_while(|status| **status < Status::BAD_REQUEST).count();
    assert!((1..15).contains(&accepted), "{statuses:?}");
    assert!(statuses[accepted..].iter().all(|it| *it == Status::TOO_MANY_REQUESTS), "{statuses:?}");

    // Another peer at the same address has its own quota.
    let link = rival.join(&bank, "rival", "journal-max = 10_000").await;
    assert!(link.status(&rival.request(&bank, "0xSW:0x001:order")).await < Status::BAD_REQUEST);
}

/// A node's keys, and those of one of its callers.
struct MockForwarder {
    seed: [u8; 32],
    root: SigningKey,
    tls: SigningKey,
    layer: SigningKey,
    keys: KeyList,
    caller: SigningKey,
}

impl MockForwarder {
    fn new() -> Self {
        Self::with_list(Digest::of(&salt().0).0, 1, Vec::new())
    }

    fn with_list(seed: [u8; 32], number: u64, mut listed: Vec<ListedKey>) -> Self {
        let (root, tls, layer) = (SigningKey::from_seed(&seed).unwrap(), new_key(), new_key());
        for (key_use, key) in [(KeyUse::TLS, tls.public()), (KeyUse::LAYER, layer.public())] {
            listed.push(ListedKey { key_use, key, not_before: 0, not_after: KeyList::NO_END });
        }
        let keys = KeyList::sign(&root, number, listed);
        Self { seed, root, tls, layer, keys, caller: new_key() }
    }

    /// Retires the online keys, and returns the forwarder as it was before.
    fn rotate(&mut self) -> Self {
        let retired = self.keys.keys.iter().map(|&key| ListedKey { not_after: now(), ..key });
        let next = Self::with_list(self.seed, self.keys.number + 1, retired.collect());
        std::mem::replace(self, next)
    }

    fn did(&self) -> String {
        self.root.public().to_string()
    }

    /// Lets this forwarder's callers use every target of `bank`.
    fn grant(&self, bank: &Node, name: &str, settings: &str) {
        let settings = format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}\n{settings}");
        write_peer(bank.data(), name, &self.did(), &settings, PERMIT_ALL);
    }

    /// Becomes a peer of `bank`, and returns a link that it has accepted.
    async fn join(&self, bank: &Node, name: &str, settings: &str) -> MockLink {
        self.grant(bank, name, settings);
        let mut accepted = None;
        until("the bank accepts a link", async || {
            let link = accepted.insert(self.link(bank).await);
            let ending = link.send(&self.request(bank, "0xS:echo")).await;
            matches!(ending, Ending::Answer(answer) if answer.status() == Status::OK)
        })
        .await;
        accepted.unwrap()
    }

    async fn link(&self, bank: &Node) -> MockLink {
        let (server, root) = (bank.did.parse().unwrap(), self.root.public());
        MockLink::open(bank, &self.keys, |exporter| proof(&self.tls, exporter, server, root)).await
    }

    /// Returns a valid request for a target of `bank`.
    fn request(&self, bank: &Node, inner: &str) -> Vec<Layer> {
        self.sign(self.unsigned(bank, &forwarded(&bank.did, inner)))
    }

    fn unsigned(&self, bank: &Node, target: &str) -> Vec<Layer> {
        let layer = |step| Layer::new(step, self.layer.public(), now(), salt());
        let origin = wire::origin(self.root.public(), &self.caller, target);
        let origin =
            if target.starts_with("0xPW") { origin.with_body(salt(), BODY) } else { origin };
        let peer = Field::key(FieldIndex::PEER, bank.did.parse().unwrap());
        vec![origin, layer(Step::ADMIT), layer(Step::FORWARD).with_public(peer)]
    }

    /// Signs layers 0 and 2, unless they are signed.
    fn sign(&self, mut layers: Vec<Layer>) -> Vec<Layer> {
        let mut chain = Chain::default();
        for (number, layer) in layers.iter_mut().enumerate() {
            match number {
                0 if layer.signature.is_none() => chain.append_signed(layer, &self.caller),
                2 => chain.append_signed(layer, &self.layer),
                _ => chain.append(layer),
            }
            .unwrap();
        }
        layers
    }
}

/// A link that the server may not have accepted.
struct MockLink {
    wire: Wire,
    proof: Auth,
    _control: SendStream,
}

impl MockLink {
    /// Connects, and sends `keys` and the proof that `prove` makes from the exporter value.
    async fn open(bank: &Node, keys: &KeyList, prove: impl FnOnce(&[u8; 32]) -> Auth) -> Self {
        let mut transport = TransportConfig::default();
        transport.keep_alive_interval(Some(Duration::from_secs(2)));
        let wire = Wire::connect_with(bank, client_config(&[binding::PEER_ALPN], transport)).await;
        let (mut exporter, label) = ([0; 32], binding::EXPORTER_LABEL_AUTH.as_bytes());
        wire.connection.export_keying_material(&mut exporter, label, &[]).unwrap();
        let (proof, mut bytes) = (prove(&exporter), BytesMut::from(&[0][..]));
        Frame::Settings(vec![(SettingId::LOG_SIZE, 0)]).encode(&mut bytes);
        Frame::Keys(keys.clone()).encode(&mut bytes);
        Frame::Auth(proof.clone()).encode(&mut bytes);
        let mut control = wire.connection.open_uni().await.unwrap();
        control.write_all(&bytes).await.unwrap();
        Self { wire, proof, _control: control }
    }

    /// Waits until the server closes the link with `auth-failed`, and returns its reason.
    async fn rejection(&self) -> String {
        until("the server closes the link", async || self.wire.connection.close_reason().is_some())
            .await;
        let ConnectionError::ApplicationClosed(close) = self.wire.connection.closed().await else {
            panic!("the link was lost");
        };
        assert_eq!(CloseCode(close.error_code.into_inner()), CloseCode::AUTH_FAILED);
        String::from_utf8_lossy(&close.reason).into_owned()
    }

    async fn status(&self, layers: &[Layer]) -> Status {
        self.send(layers).await.answer().status()
    }

    async fn send(&self, layers: &[Layer]) -> Ending {
        let Ok((mut send, response)) = self.wire.connection.open_bi().await else {
            return Ending::Closed(self.wire.close_code().await);
        };
        // The server may stop reading early.
        let _stopped = send.write_all(&encoded(layers)).await;
        let _stopped = send.finish();
        self.read(layers, response).await
    }

    /// [MSH-15] [MSH-16] Reads a response, and verifies it as a served message.
    async fn read(&self, request: &[Layer], mut response: quinn::RecvStream) -> Ending {
        let bytes = match response.read_to_end(1_000_000).await {
            Ok(bytes) => bytes,
            Err(ReadToEndError::Read(ReadError::Reset(code))) => {
                return Ending::Reset(CloseCode(code.into_inner()));
            }
            Err(_lost) => return Ending::Closed(self.wire.close_code().await),
        };
        let mut parts = parts(Assembler::new(Source::Answer, limits::BODY_MAX).after(3), bytes);
        let Some(Part::Seal(mut seal)) = parts.pop() else { panic!("the response has no seal") };
        seal.keys = Some(self.wire.keys.clone());
        let added = parts.into_iter().map(|part| match part {
            Part::Link(link) => *link,
            other => panic!("a layer expected, {other:?} found"),
        });
        let links = request.iter().cloned().map(Link::Layer).chain(added).collect();
        let message = Unverified::new(Message { links, interims: Vec::new(), seal: *seal });
        let replay = message.verify(Some(&self.wire.root())).unwrap();
        assert!(replay.message.is_served() && replay.process == ProcessVerdict::Follows);
        Ending::Answer(Box::new(Answer { replay }))
    }
}

fn proof(key: &SigningKey, exporter: &[u8; 32], server: PublicKey, forwarder: PublicKey) -> Auth {
    let proof = key.sign(uses::LINK, &link_payload(exporter, &server, &forwarder));
    Auth::Shown { proof, token: Bytes::copy_from_slice(&key.public().0) }
}

fn encoded(layers: &[Layer]) -> BytesMut {
    let mut bytes = BytesMut::new();
    layers.iter().for_each(|layer| layer.encode(&mut bytes));
    bytes
}

fn claims_id(answer: &Answer) -> bool {
    answer.replay.message.seal.receipt.as_ref().unwrap().entry_flags.0 & EntryFlags::CLAIMS_ID.0
        != 0
}

#[track_caller]
fn assert_recorded(answer: &Answer, first: &Answer) {
    let (answer, first) = (&answer.replay.message, &first.replay.message);
    assert!(answer.seal.recorded, "status {}", answer.status());
    assert_eq!((&answer.links, &answer.seal.receipt), (&first.links, &first.seal.receipt));
}

/// Asserts that nothing that the forwarder sent has spoilt the server's journal.
fn audit(mut bank: Node) {
    bank.kill();
    Verdict::of(bank.data(), &bank.did, "").assert_sound();
}

/// The body of every write.
const BODY: &str = "order 7";
