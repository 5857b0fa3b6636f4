//! The memory that `cmtp` needs for a large proof, as a multiple of the file's size.

use std::process::Command;
use std::{fs, thread};

use cmtp_tests::{binary, python, stdout_of};
use data_encoding::BASE64;
use serde_json::Value;

use super::scene::{SHOP, Scene, response_body};
use super::upstream::HOLD;

/// Returns a command that runs `cmtp` in its home directory, with its output in the file `out`.
fn measured(scene: &Scene, line: &str) -> Command {
    let mut command = scene.home.command_of(python().get_program().as_ref());
    command.current_dir(scene.home.file("")).args(["-c", MEASURE]).arg(binary("cmtp"));
    command.args(line.split(' '));
    command
}

/// Runs such a command, and returns the peak memory of `cmtp` in bytes.
fn peak(mut command: Command) -> usize {
    stdout_of(&mut command).trim().parse::<usize>().unwrap() << 10
}

/// Runs `cmtp call` with the rest of `line`, while the API sends `body`. Returns its peak memory in bytes.
fn download(scene: &Scene, line: &str, body: &[u8]) -> usize {
    let command = measured(scene, &format!("call {line} -H {HOLD}:1"));
    let call = thread::spawn(|| peak(command));
    scene.upstream.held().respond(200, &[], body);
    call.join().unwrap()
}

/// Asserts that `cmtp call` needs no copy of a stream to save it as `large.cmtp`.
pub(super) fn assert_saved_without_a_copy(scene: &Scene, line: &str, body: &[u8]) {
    let unsaved = download(scene, line, body);
    let saved = download(scene, &format!("{line} --save large.cmtp"), body);
    assert!(saved < unsaved + body.len() * 3 / 4, "{saved} bytes, and {unsaved} without --save");
    assert!(fs::read(scene.home.file("out")).unwrap() == body);
    assert!(response_body(&scene.layers(fs::read(scene.home.file("large.cmtp")).unwrap())) == body);
}

/// Asserts that each command reads `large.cmtp` with one copy in memory, besides `layers` bytes for its
/// layers. Returns the JSON of `cmtp verify`.
fn assert_read_with_one_copy(scene: &Scene, caller: &str, layers: usize) -> Value {
    let url = scene.node.url("0xS:echo");
    peak(measured(scene, &format!("call {url} {caller} --save small.cmtp")));
    let size = fs::metadata(scene.home.file("large.cmtp")).unwrap().len() as usize;
    for line in [
        "verify FILE",
        "inspect FILE",
        "disclose FILE --body -o copy.cmtp",
        &format!("prove FILE cmtp://{} {caller}", scene.node.address),
        "verify FILE --json",
    ] {
        let [small, large] = ["small.cmtp", "large.cmtp"]
            .map(|file| peak(measured(scene, &line.replace("FILE", file))));
        assert!(
            large < small + layers + size * 7 / 4,
            "{line}: {large} bytes for {size}, and else {small}"
        );
    }
    scene.verify([scene.home.file("copy.cmtp")]);
    serde_json::from_slice(&fs::read(scene.home.file("out")).unwrap()).unwrap()
}

/// Starts a node. Returns it with the options of a caller who may read.
fn start() -> (Scene, String) {
    let scene = Scene::new(SHOP);
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**", "--read", "0xP:**"]);
    (scene, format!("--token {token}"))
}

/// Returns bytes that are not text. Their period is prime, so that a lost or swapped frame changes them.
pub(super) fn binary_body(length: usize) -> Vec<u8> {
    Vec::from_iter(0..=250_u8).repeat(length / 251)
}

#[test]
fn a_stream_is_saved_with_no_copy_and_read_with_one() {
    let (scene, caller) = start();
    let body = binary_body(20 << 20);
    let line = format!("{} {caller}", scene.node.url("shop/large"));
    assert_saved_without_a_copy(&scene, &line, &body);
    // The number of segments depends on the machine's pace, and `cmtp prove` verifies them three times.
    let json = assert_read_with_one_copy(&scene, &caller, 20 << 20);
    assert!(json["layers"].as_array().unwrap().len() > 100);
    assert!(json["body_base64"] == BASE64.encode(&body));
    assert_eq!(json["response"]["length"], body.len());
    assert_eq!(json["response"]["sha256"], cmtp_codec::Digest::of(&body).to_string());
}

#[test]
fn single_bodies_are_read_with_one_copy() {
    let (scene, caller) = start();
    let body = format!("{}\né\u{202e}\n", "tea ".repeat(250)).repeat(10_000);
    fs::write(scene.home.file("body"), &body).unwrap();
    let url = scene.node.url("0xS:echo");
    peak(measured(&scene, &format!("call {url} {caller} --data @body --save large.cmtp")));
    let json = assert_read_with_one_copy(&scene, &caller, 0);
    assert!(json["body"] == body && json["layers"][0]["body"] == body);
    assert!(!fs::read_to_string(scene.home.file("out")).unwrap().contains('\u{202e}'));
}

/// Runs a command, and prints its peak memory in KiB.
const MEASURE: &str = "
import resource, subprocess, sys
with open('out', 'wb') as out:
    subprocess.run(sys.argv[1:], stdout=out, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
";
