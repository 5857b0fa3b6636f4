//! The traces that an IRMA login leaves on a node.

use std::collections::{BTreeSet, HashSet};
use std::fs;

use cmtp_tests::cluster::succeeds;
use cmtp_tests::load::decrypted_messages;
use cmtp_tests::{Home, Node, stdout_of};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use super::server::{Server, claims_of, start_node};

const STUDENT_ID: &str = "attributes = { id = \"irma-demo.RU.studentCard.studentID\" }\n";

#[test]
fn the_result_is_not_stored_and_attributes_can_be_erased() {
    // [ISS-24]
    let server = Server::start();
    let (node, home) = (start_node(&server.table(STUDENT_ID)), Home::new());
    server.issue("holder", "s1234567", "PhD");
    assert_eq!(server.log_in("holder", &home, &node, &[]).code, Some(0));
    let token = server.last_token();
    let result = server.result(&token);
    let proof = claims_of(&result)["signature"]["signature"][0]["A"].as_str().unwrap().to_owned();
    let is_journalled = |text: &str| {
        let mut grep = home.command();
        !stdout_of(grep.args(["audit", "entries"]).arg(node.data()).arg(format!("--text={text}")))
            .is_empty()
    };
    for secret in [&token, &proof[..40], &result[200..240], &result[result.len() - 40..]] {
        assert!(!is_journalled(secret), "{secret}");
        node.assert_log_lacks(secret);
    }
    assert!(is_journalled("s1234567"));
    node.assert_log_lacks("s1234567");
    succeeds(&node, &["erase", "--redact", "--of", &home.did, "--yes"]);
    assert!(!is_journalled("s1234567"));
}

#[test]
fn two_personas_with_one_card_share_nothing() {
    let server = Server::start();
    server.issue("first", "s1234567-first", "PhD");
    server.issue("second", "t7654321-other", "MSc");
    assert_eq!(links(&server, ""), [""; 0]);
    // The comparison does find an attribute that identifies its holder.
    assert!(links(&server, STUDENT_ID).iter().any(|link| link.contains("s1234567")));
}

/// Returns what two logins of the first holder share, and a login of the second holder lacks.
fn links(server: &Server, more: &str) -> Vec<String> {
    let (mut node, first, second) = (start_node(&server.table(more)), Home::new(), Home::new());
    stdout_of(first.command().args(["id", "persona", "add", "fresh"]));
    let mut seen = BTreeSet::new();
    let mut trace = |wallet: &str, home: &Home, persona: &str| {
        assert_eq!(server.log_in(wallet, home, &node, &["--as", persona]).code, Some(0));
        node.signal("TERM");
        node.wait();
        let new: Vec<_> = traces(&node).into_iter().filter(|it| seen.insert(it.clone())).collect();
        node.restart();
        new.concat()
    };
    // The first run also has what only a new node does. The other holder goes in between, so that
    // the two logins share no more of a timestamp with each other than with it.
    trace("second", &Home::new(), "main");
    let (one, other, two) = (
        trace("first", &first, "main"),
        trace("second", &second, "main"),
        trace("first", &first, "fresh"),
    );
    let is_shared = |with: &[u8], size: usize| {
        let (windows, mut shared) =
            (HashSet::<_>::from_iter(with.windows(size)), vec![false; one.len()]);
        for (at, _) in one.windows(size).enumerate().filter(|(_, it)| windows.contains(it)) {
            shared[at..at + size].fill(true);
        }
        shared
    };
    let (with_two, with_other) = (is_shared(&two, WINDOW), is_shared(&other, BOILERPLATE));
    let marked = with_two.into_iter().zip(with_other).map(|(two, other)| two && !other);
    let marked: Vec<_> = marked.enumerate().collect();
    let runs = marked.split(|(_, is_link)| !is_link).filter(|run| run.len() >= WINDOW);
    let context = |run: &[(usize, bool)]| {
        let (start, end) = (run[0].0, run[0].0 + run.len());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        format!("{}«{}»", text(&one[start.saturating_sub(80)..start]), text(&one[start..end]))
    };
    runs.map(context).collect()
}

/// Returns each decrypted message of a stopped node, each row of its index, and each line of its log.
fn traces(node: &Node) -> Vec<Vec<u8>> {
    let mut traces = decrypted_messages(node);
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::copy(node.data().join("index"), &copy).unwrap();
    let database = Database::open(&copy).unwrap();
    let (index, before) = (database.begin_read().unwrap(), traces.len());
    let rows = index.open_table(TableDefinition::<&[u8], (u64, &[u8])>::new("rows 2")).unwrap();
    traces.extend(
        rows.iter().unwrap().flatten().map(|(key, row)| [key.value(), row.value().1].concat()),
    );
    assert!(traces.len() > before, "the index has no rows");
    let log = node.log();
    // The traces of quinn and rustls have packet sizes and shuffled parameters, which match by chance.
    traces.extend(
        log.lines().filter(|line| line.contains(" cmtp")).map(|line| line.as_bytes().to_vec()),
    );
    traces
}

/// The shortest shared value that counts, in bytes. Shorter ones match by chance.
const WINDOW: usize = 8;

/// The shortest text that is ignored because the other holder has it too. It is less than [`WINDOW`],
/// or else seven fixed bytes and one random byte would often pass for a shared value.
const BOILERPLATE: usize = 5;
