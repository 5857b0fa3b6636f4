//! Checks that a start from the index recovers the same state as a full replay of the journal.

mod auditor;
mod issuers;
#[cfg(feature = "cedar")]
mod policies;

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::session::{Login, Sessions};
use cmtp_client_core::{Answer, Client, ClientConfig, Connection, Request, Trust};
use cmtp_codec::journal::Degree;
use cmtp_codec::{Field, Fqmn, Pattern, Scope};
use cmtp_server_builtin::state::Rows;
use cmtp_server_core::access::token::Grant;
use cmtp_server_core::config::{Config, INDEX, JOURNAL};
use cmtp_server_store::clock::now;
use cmtp_server_store::index::{Index, Row, StoredRow};
use cmtp_server_store::journal::{Named, RecoveredJournal, check_journal};
use cmtp_server_store::node_keys::{NodeKeys, RootKey, Rotation};
use cmtp_spec::{KeyUse, Status};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::listeners::quic::Listener;
use crate::lost_entries::FailOn;
use crate::recovery::RecoveredState;

const LOG: u64 = 256 << 10;

struct Running {
    node: Arc<Node>,
    listener: Arc<Listener>,
    client: Client,
    connection: Connection,
}

impl Running {
    async fn start(config: &Config, identity: &Arc<Identity>, token: Option<String>) -> Self {
        let node = Arc::new(Node::open(config).await.unwrap());
        let listener = Arc::new(Listener::bind(Arc::clone(&node), config.listen).unwrap());
        let accepting = Arc::clone(&listener);
        tokio::spawn(async move { accepting.run().await });
        let (address, trust) = (listener.address().unwrap(), Trust::Pinned(node.did()));
        let login = token.is_none().then(Login::default);
        let sessions = Arc::new(Sessions::default());
        let config =
            ClientConfig { token, login, sessions, ..ClientConfig::new(Arc::clone(identity)) };
        let client = Client::new(config).unwrap();
        let connection = client.connect(address, "localhost", trust).await.unwrap();
        Self { node, listener, client, connection }
    }

    async fn call(&self, target: &str, body: &str) -> Answer {
        self.connection.call(request(target, body)).await.unwrap()
    }

    async fn erase(&self, response: &Answer, degree: Degree) {
        let seal = response.replay().message.seal.hash;
        let eraser = &self.node.backends.local.shared.eraser;
        eraser.erase(vec![Named::Seal(seal)], degree).await.unwrap().remove(0).unwrap();
    }

    async fn stop(self) {
        self.client.close().await;
        self.listener.close().await;
        self.node.close();
    }
}

/// Builds a batch that writes `values` below `0x001:batch` and deletes `removed`.
fn batch(values: &[(&str, &str)], removed: &[&str]) -> Request {
    let values =
        values.iter().map(|(key, value)| json!({ "key": key, "value": value, "ttl": 900 }));
    let removed = removed.iter().map(|key| json!({ "key": key, "delete": true }));
    let body = Value::from_iter(values.chain(removed)).to_string();
    request("0xSW:0x001:batch", &body).field(Field::new("verb", "batch").unwrap())
}

fn request(target: &str, body: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body(body.to_owned())
}

/// Copies the journal and the index as a crash would leave them.
fn image(data: &Path) -> TempDir {
    let image = TempDir::new().unwrap();
    fs::create_dir(image.path().join(JOURNAL)).unwrap();
    // Copy the index and the keys before the journal.
    for file in fs::read_dir(data).unwrap().map(|it| it.unwrap().path()).filter(|it| it.is_file()) {
        fs::copy(&file, image.path().join(file.file_name().unwrap())).unwrap();
    }
    let mut files: Vec<_> =
        fs::read_dir(data.join(JOURNAL)).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    for file in files {
        // A file that was moved in the meantime is not missing: its entries are listed by name.
        let _moved = fs::copy(&file, image.path().join(JOURNAL).join(file.file_name().unwrap()));
    }
    image
}

/// Recovers from an image. Returns the index rows, the state, and the entry at which replay
/// started.
fn rows(
    data: &Path,
    keys: &NodeKeys,
    has_index: bool,
) -> (Vec<(Vec<u8>, StoredRow)>, RecoveredState, u64) {
    let found = RecoveredJournal::recover(&data.join(JOURNAL), LOG, keys).unwrap();
    let index = match has_index {
        true => Index::open(&data.join(INDEX), found.seals()).unwrap(),
        false => Index::default(),
    };
    let (from, index) = (index.next(), Arc::new(index));
    let recovered =
        RecoveredState::read(&found, &Rows::of_node(&index, keys), now(), FailOn::MissingKeys)
            .unwrap();
    assert_eq!(index.next(), found.report().entries);
    (index.range(&[0][..]..&[u8::MAX], usize::MAX).unwrap(), recovered, from)
}

/// Asserts that both kinds of start agree. Returns the number of entries that the index saved.
fn assert_same_state(data: &Path, keys: &NodeKeys) -> u64 {
    let image = image(data);
    let (whole, all, _) = rows(image.path(), keys, false);
    let (indexed, recovered, from) = rows(image.path(), keys, true);
    // A full replay rechecks that each erased message's keys are destroyed, so ignore those rows.
    let lasts = |rows: Vec<(Vec<u8>, StoredRow)>| {
        rows.into_iter().filter(|(key, _)| key[0] != b'x').collect::<Vec<_>>()
    };
    let (whole, indexed) = (lasts(whole), lasts(indexed));
    for (whole, indexed) in whole.iter().zip(&indexed) {
        assert_eq!(whole, indexed, "{}", String::from_utf8_lossy(&whole.0));
    }
    assert_eq!(whole.len(), indexed.len());
    assert_eq!(all.unfinished, recovered.unfinished);
    assert_eq!(format!("{:?}", all.notes), format!("{:?}", recovered.notes));
    let listed = |recovered: &RecoveredState| recovered.grants.page(None, now(), 100);
    assert_eq!(listed(&all), listed(&recovered));
    from
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_from_the_index_matches_a_full_replay() {
    // A server that accepts requests and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = format!("http://{}", silent.local_addr().unwrap());
    let dir = TempDir::new().unwrap();
    let config = format!(
        "listen = \"127.0.0.1:0\"\n[journal]\nsegment-bytes = {LOG}\n[[route]]\ntarget = \"0xSW:silent:*\"\nto = \"{to}\"\n"
    );
    let mut config = Config::from_toml(&config).unwrap();
    config.data = dir.path().to_owned();
    let keys = NodeKeys::load_or_create(dir.path()).unwrap();
    let [owner, guest] = [(); 2].map(|()| Arc::new(Identity::ephemeral().unwrap()));
    let all =
        || ["0xS:**", "0xE:**", "0xR:**", "0xI:**"].map(|it| Pattern::parse(it).unwrap()).to_vec();
    let scope = Scope::new(all(), all()).unwrap();
    let grant = Grant { to: owner.did(), scope, lifetime: Duration::from_secs(900) };
    let token = grant.mint(&keys, now() / 1_000_000).unwrap();
    let mut skipped = 0;
    for round in 0..3 {
        let running = Running::start(&config, &owner, Some(token.clone())).await;
        // Send the same write twice to a node that has just started.
        let write = running.connection.prepare(request("0xSW:0x001:color", "blue")).unwrap();
        let first = running.connection.send(&write).await.unwrap();
        let again = running.connection.send(&write).await.unwrap();
        assert!(again.replay().message.seal.recorded && first.status() == again.status());
        for number in 0..40 {
            let value = "x".repeat(number * 200);
            running.call(&format!("0xSW:0x001:key:{}", number % 7), &value).await;
            running.call("0xEW:news", &value).await;
            running.call("0xS:echo", &value).await;
        }
        let name = format!("0xRW:register:round{round}.example:0xS:echo");
        assert_eq!(running.call(&name, "").await.status(), Status::CREATED);
        let secret = running.call("0xSW:0x001:secret", "a canary").await;
        running.erase(&secret, Degree::Redact).await;
        let secret = running.call("0xSW:0x001:secret", "another").await;
        running.erase(&secret, Degree::Forget).await;
        assert_eq!(running.call("0xS:0x001:secret", "").await.status(), Status::ERASED);
        // [STT-6] [ERA-6] Erasing the older of two batches keeps the newer one's values.
        let first = batch(&[("one", "1"), ("two", "2"), ("three", "3")], &[]);
        let first = running.connection.call(first).await.unwrap();
        let second = batch(&[("one", "11"), ("four", "4")], &["two"]);
        let second = running.connection.call(second).await.unwrap();
        assert_eq!((first.status(), second.status()), (Status::OK, Status::OK), "{second:?}");
        running.erase(&first, Degree::Redact).await;
        let statuses = async |keys: [&str; 4]| {
            let mut statuses = Vec::new();
            for key in keys {
                let read = request(&format!("0xS:0x001:batch:{key}"), "");
                statuses.push(running.connection.call(read).await.unwrap().status());
            }
            statuses
        };
        let four = ["one", "two", "three", "four"];
        let left = [Status::OK, Status::NOT_FOUND, Status::ERASED, Status::OK];
        assert_eq!(statuses(four).await, left);
        skipped = skipped.max(assert_same_state(dir.path(), &keys));
        running.erase(&second, Degree::Forget).await;
        assert_eq!(statuses(four).await, [Status::ERASED; 4]);
        skipped = skipped.max(assert_same_state(dir.path(), &keys));

        // Two sessions: one stays open, and one is revoked.
        let address = running.listener.address().unwrap();
        for revokes in [false, true] {
            let login = Some(Login::default());
            let config = ClientConfig { login, ..ClientConfig::new(Arc::clone(&guest)) };
            let client = Client::new(config).unwrap();
            let trust = Trust::Pinned(running.node.did());
            let connection = client.connect(address, "localhost", trust).await.unwrap();
            assert_eq!(
                connection.call(request("0xS:echo", "hi")).await.unwrap().status(),
                Status::OK
            );
            if revokes && round == 1 {
                connection.hang_up(None).await.unwrap();
            }
        }
        let rotation = Rotation { uses: vec![KeyUse::LAYER], at_once: false };
        let root = RootKey::in_data(dir.path()).unwrap();
        keys::rotate(dir.path(), &root, &rotation, now()).unwrap();
        assert!(running.node.renew_keys().await.unwrap());
        config.names.insert(format!("round{round}"), Fqmn::parse("0xS:echo").unwrap());
        running.node.reload(&config).await.unwrap();

        // A stream and a write that are in flight when the node crashes.
        let ticks = Request::new(Fqmn::parse("0xS:time:ticks:[1000,10]").unwrap());
        let mut stream = running.connection.open(ticks).await.unwrap();
        stream.next().await.unwrap();
        let connection = running.connection.clone();
        let open =
            tokio::spawn(async move { connection.call(request("0xSW:silent:order", "one")).await });
        let accepted = tokio::task::spawn_blocking({
            let silent = silent.try_clone().unwrap();
            move || silent.accept().unwrap()
        });
        let accepted = accepted.await.unwrap();
        skipped = skipped.max(assert_same_state(dir.path(), &keys));
        let crashed = image(dir.path());
        let (_, recovered, _) = rows(crashed.path(), &keys, true);
        assert_eq!(recovered.unfinished.len(), 2, "{:?}", recovered.unfinished);
        // [JRN-6] The next start closes both, and leaves a valid journal.
        let next = Config { data: crashed.path().to_owned(), ..config.clone() };
        Node::open(&next).await.unwrap().close();
        let journal = crashed.path().join(JOURNAL);
        let check = check_journal(&journal, &keys.public(), |_| {}).unwrap();
        assert!(check.faults.is_empty() && check.open == 0, "{check:?}");
        drop((accepted, stream));
        open.abort();
        running.stop().await;
        skipped = skipped.max(assert_same_state(dir.path(), &keys));
    }
    assert!(skipped > 100, "the index saved {skipped} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_does_not_scan_all_names_for_an_erasure() {
    // [NAM-5]
    let dir = TempDir::new().unwrap();
    let config = Config { listen: "127.0.0.1:0".parse().unwrap(), ..Config::new(dir.path()) };
    let keys = NodeKeys::load_or_create(dir.path()).unwrap();
    let owner = Arc::new(Identity::ephemeral().unwrap());
    let scope = Scope::new(vec![], vec![Pattern::parse("0xR:**").unwrap()]).unwrap();
    let grant = Grant { to: owner.did(), scope, lifetime: Duration::from_secs(900) };
    let token = grant.mint(&keys, now() / 1_000_000).unwrap();
    let running = Running::start(&config, &owner, Some(token)).await;
    running.call("0xRW:register:shop.example:0xS:echo", "").await;
    let release = running.call("0xRW:release:shop.example", "").await;
    running.erase(&release, Degree::Forget).await;
    running.stop().await;
    assert_same_state(dir.path(), &keys);
    // A name that claims to come from the erased write. Only a scan finds it.
    let entry = release.replay().message.seal.receipt.as_ref().unwrap().index().unwrap();
    let index = Arc::new(Index::default());
    index.merge([(entry, Row { key: b"ndecoy".to_vec(), value: Some(Vec::new()) })], 0);
    let image = image(dir.path());
    let found = RecoveredJournal::recover(&image.path().join(JOURNAL), LOG, &keys).unwrap();
    RecoveredState::read(&found, &Rows::of_node(&index, &keys), now(), FailOn::MissingKeys)
        .unwrap();
    let names: Vec<_> = index.all(b'n').map(|row| row.unwrap().0).collect();
    assert_eq!(names, [b"ndecoy"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_reports_that_http_hosts_needs_a_restart() {
    let dir = TempDir::new().unwrap();
    let mut config = Config::new(dir.path());
    let node = Node::open(&config).await.unwrap();
    config.http_hosts = vec!["node.example".to_owned()];
    assert_eq!(node.reload(&config).await.unwrap(), ["http.hosts"]);
}

#[tokio::test]
async fn an_offline_erasure_rejects_an_unknown_degree() {
    let dir = TempDir::new().unwrap();
    let error = erase_closed::erase_closed(dir.path(), "shred", &[]).await.err().unwrap();
    assert_eq!(error.to_string(), "invalid degree \"shred\"; expected redact or forget");
}
