//! `cmtp disclose`: disclosed data verifies, and hidden data can't be recovered. See
//! `cmtp-spec/spec/12-stored.md`, section Redaction.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use cmtp_codec::{Body, Field, Layer, Link, Message, Private, Salt, Unverified, hash};
use cmtp_tests::{Home, Node, OutputExt};

struct Scene {
    node: Node,
    home: Home,
    saved: PathBuf,
}

/// Fields with few possible values, which are easy to guess.
const HIDDEN: [(&str, &str); 2] = [("x-consent", "agreed"), ("x-age", "41")];
const SHOWN: (&str, &str) = ("x-city", "Linz");
const BODY: &str = "hi, auditor";

impl Scene {
    fn new() -> Self {
        let (node, home) = (Node::start(""), Home::new());
        let token = node.grant(&home.did, &["--read", "0xS:**"]);
        let saved = home.file("saved.cmtp");
        let (url, file) = (node.url("0xS:echo"), saved.to_str().unwrap().to_owned());
        let mut arguments: Vec<String> =
            ["call", &url, "--token", &token, "--data", BODY, "--save", &file]
                .map(str::to_owned)
                .to_vec();
        for (name, value) in HIDDEN.into_iter().chain([SHOWN]) {
            arguments.extend(["-H".to_owned(), format!("{name}: {value}")]);
        }
        let output = home.cmtp(&arguments);
        output.succeeded();
        Self { node, home, saved }
    }

    fn disclose(&self, arguments: &[&str]) -> (Output, PathBuf) {
        let copy = self.home.file("copy.cmtp");
        let fixed = ["disclose", self.saved.to_str().unwrap(), "-o", copy.to_str().unwrap()];
        let pin = ["--pin", &self.node.did];
        (self.home.cmtp(fixed.iter().chain(&pin).chain(arguments)), copy)
    }

    fn shown(&self, arguments: &[&str]) -> Vec<u8> {
        let (output, copy) = self.disclose(arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {}", output.err());
        for file in [&self.saved, &copy] {
            let verified =
                self.home.cmtp(["verify", file.to_str().unwrap(), "--pin", &self.node.did]);
            verified.succeeded();
        }
        fs::read(copy).unwrap()
    }
}

fn message(bytes: &[u8]) -> Message {
    Unverified::from_stored(bytes.to_vec()).unwrap().untrusted().clone()
}

fn has(bytes: &[u8], wanted: &[u8]) -> bool {
    bytes.windows(wanted.len()).any(|window| window == wanted)
}

fn layers(message: &Message) -> impl Iterator<Item = &Layer> {
    message.links.iter().filter_map(Link::layer)
}

#[test]
fn only_the_named_fields_are_disclosed() {
    // [STO-8] [STO-9]
    let scene = Scene::new();
    let original = fs::read(&scene.saved).unwrap();
    let copy = scene.shown(&["--field", SHOWN.0]);
    assert!(has(&copy, SHOWN.1.as_bytes()));
    for (_, value) in HIDDEN {
        assert!(!has(&copy, value.as_bytes()) || value.len() < 3, "{value}");
    }
    assert!(has(&original, BODY.as_bytes()) && !has(&copy, BODY.as_bytes()), "bodies are hidden");
    // Salts protect guessable values, so the copy must not contain them.
    let mut salts = 0;
    for layer in layers(&message(&original)) {
        for private in &layer.private {
            let Private::Disclosed { salt, field } = private else { continue };
            assert_eq!(has(&copy, &salt.0), field.name.as_str() == SHOWN.0, "{}", field.name);
            salts += 1;
        }
        if let Body::Present { salt, .. } = &layer.body {
            assert!(!has(&copy, &salt.0));
            salts += 1;
        }
    }
    assert_eq!(
        salts,
        HIDDEN.len() + 1 + 2,
        "three fields; two bodies: the request's and the echo's"
    );
    let copied = message(&copy);
    let fields: Vec<_> = layers(&copied)
        .flat_map(|layer| layer.private.iter().filter_map(Private::field))
        .map(|field| field.name.to_string())
        .collect();
    assert_eq!(fields, [SHOWN.0]);
}

#[test]
fn a_guess_at_a_hidden_value_cant_be_confirmed() {
    let scene = Scene::new();
    let copy = scene.shown(&["--field", SHOWN.0]);
    let copied = message(&copy);
    let mut hidden = Vec::new();
    let mut salts = vec![Salt([0; 16]), Salt([0xff; 16])];
    for layer in layers(&copied) {
        salts.push(layer.public_salt);
        for private in &layer.private {
            match private {
                Private::Withheld(leaf) => hidden.push(*leaf),
                Private::Disclosed { salt, .. } => salts.push(*salt),
            }
        }
    }
    assert_eq!(hidden.len(), HIDDEN.len());
    // Every sixteen bytes of the file might be a salt.
    salts.extend(copy.windows(16).map(|window| Salt(window.try_into().unwrap())));
    let original = message(&fs::read(&scene.saved).unwrap());
    let known = layers(&original).next().unwrap();
    for (name, value) in [("x-consent", "agreed"), ("x-consent", "no"), ("x-age", "41")] {
        let field = Field::new(name, value.to_owned()).unwrap();
        for salt in &salts {
            let guess = hash::private_leaf(salt, &field);
            assert!(!hidden.contains(&guess), "{name}: {value} is confirmed");
        }
        assert!(!has(&copy, &cmtp_codec::Digest::of(value.as_bytes()).0));
    }
    // Control: with the right salt, the same computation confirms the guess.
    for private in &known.private {
        let Private::Disclosed { salt, field } = private else { panic!("all is there") };
        let is_hidden = hidden.contains(&hash::private_leaf(salt, field));
        assert_eq!(is_hidden, field.name.as_str() != SHOWN.0);
    }
}

#[test]
fn layers_bodies_and_wrong_names() {
    let scene = Scene::new();
    let bodies = |bytes: &[u8]| -> Vec<bool> {
        let message = message(bytes);
        layers(&message).map(|layer| matches!(layer.body, Body::Present { .. })).collect()
    };
    let all = bodies(&fs::read(&scene.saved).unwrap());
    assert_eq!(all.iter().filter(|it| **it).count(), 2);
    assert_eq!(bodies(&scene.shown(&["--body"])), all);
    let first = bodies(&scene.shown(&["--body", "--layer", "0"]));
    assert_eq!(first.iter().filter(|it| **it).count(), 1);
    assert!(first[0]);
    // With no options, only the public fields are visible.
    let copy = scene.shown(&[]);
    assert!(bodies(&copy).iter().all(|it| !it) && has(&copy, b"0xS:echo"));
    // A copy of a copy can disclose less, but never more.
    let (output, copy) = scene.disclose(&["--field", "X-City"]);
    output.succeeded();
    let again = scene.home.file("again.cmtp");
    let files = [copy.to_str().unwrap(), "-o", again.to_str().unwrap()];
    let output = scene.home.cmtp(["disclose"].iter().chain(&files).chain(&["--field", "x-age"]));
    output.exited(2);
    assert!(output.err().contains("there are: x-city"), "{}", output.err());
    for (arguments, said) in [
        (
            &["--field", "x-name"][..],
            "no private field has that name; there are: x-age, x-city, x-consent",
        ),
        (&["--field", "target"], "--field target: no private field"),
        (&["--field", SHOWN.0, "--layer", "1"], "there are: none"),
        (
            &["--layer", "77"],
            "--layer 77: no such layer, or it is withheld; there are layers 0 to 2",
        ),
    ] {
        let (output, _) = scene.disclose(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(output.err().contains(said), "{arguments:?}: {}", output.err());
    }
    // An invalid file is not disclosed.
    let mut broken = fs::read(&scene.saved).unwrap();
    let at = broken.windows(BODY.len()).position(|it| it == BODY.as_bytes()).unwrap();
    broken[at] ^= 1;
    fs::write(&scene.saved, broken).unwrap();
    let (output, _) = scene.disclose(&[]);
    output.exited(4);
}

#[test]
fn a_public_etag_of_an_earlier_release_is_withheld_with_its_layer() {
    // [STO-9]
    let vectors = fs::read(cmtp_tests::root().join("cmtp-spec/vectors/verdict.json")).unwrap();
    let vectors: serde_json::Value = serde_json::from_slice(&vectors).unwrap();
    let mut cases = vectors["testGroups"][0]["tests"].as_array().unwrap().iter();
    let case = cases.find(|case| case["comment"] == "a public etag").unwrap();
    let scene = Scene::new();
    let stored =
        data_encoding::HEXLOWER.decode(case["input"].as_str().unwrap().as_bytes()).unwrap();
    fs::write(&scene.saved, stored).unwrap();
    let result = |arguments: &[&str]| {
        let copy = scene.home.file("copy.cmtp");
        let fixed = ["disclose", scene.saved.to_str().unwrap(), "-o", copy.to_str().unwrap()];
        let output = scene.home.cmtp([&fixed, arguments].concat());
        let has_etag = fs::read(copy).unwrap().windows(8).any(|it| it == b"5d41402a");
        (has_etag, output.succeeded().err().contains("etag"))
    };
    assert_eq!(result(&[]), (false, false));
    assert_eq!(result(&["--body"]), (true, false));
    assert_eq!(result(&["--field", "x-note"]), (true, true));
}
