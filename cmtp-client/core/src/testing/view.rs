//! Tests of `cmtp-view`. They are here because they need this crate to build a signed message.

use cmtp_codec::{Digest, Field, Link, Unverified, Withheld};
use cmtp_view::{SavedFile, Style, fit, page, tree, untrusted_tree, walk};

use crate::testing::{NODE, Sample, signing_key};

#[test]
fn page_starts_with_notice_and_headline() {
    let replay = Sample::answer().replay();
    let file = SavedFile { name: "a<b.cmtp".to_owned(), digest: Digest([7; 32]) };
    let page = page(&replay, Some(&file));
    let parts = [
        "not evidence",
        "<bdi>0xS:echo</bdi>",
        "<dt>Caller",
        "<h2>Timeline",
        "What the file proves",
        "<h2>Verify the file",
        "0707",
        "a&lt;b.cmtp",
    ];
    let found: Vec<_> = parts.iter().map(|part| page.find(part)).collect();
    assert!(found.iter().all(Option::is_some) && found[..6].is_sorted(), "{found:?}\n{page}");
}

#[test]
fn page_escapes_peer_markup() {
    let body = b"<script>alert('x')</script>".to_vec();
    let page = page(&Sample { body, ..Sample::answer() }.replay(), None);
    assert!(!page.contains("<script") && page.contains("&lt;script&gt;"), "{page}");
    assert!(!page.contains("src=") && !page.contains("http://"), "{page}");
    assert_eq!(page.matches("<details").count(), 4);
    tidy(&page).unwrap();
}

/// Checks that every opened element is closed.
fn tidy(page: &str) -> Result<(), String> {
    let names = "html head body header section details summary small h1 h2 ul li dl dt dd p pre code style title";
    for name in names.split(' ') {
        let opened =
            page.matches(&format!("<{name}>")).count() + page.matches(&format!("<{name} ")).count();
        if opened != page.matches(&format!("</{name}>")).count() {
            return Err(name.to_owned());
        }
    }
    Ok(())
}

#[test]
fn tree_shows_every_layer_and_its_signer() {
    let tree = tree(&Sample::answer().replay(), Style::Plain);
    for part in [
        "message 0xS:echo\n",
        "├─ 0 origin  z6Mk",
        "  signed by caller\n",
        "│    args (private)   [\"Dexter\"]\n",
        "├─ 1 admit  z6Mk",
        "├─ 2 serve  200 ok  z6Mk",
        "  vouched by node\n",
        "│    body             5 bytes  \"hello\"\n",
        "└─ seal  z6Mk",
        "R0               exchange 0xS, mode none, no entry named of log test/log, 2026-",
        "verdict  authentic: did:key:z6Mk",
        "process  follows its opcode\n",
    ] {
        assert!(tree.contains(part), "{part}\n{tree}");
    }
    assert!(!tree.contains('\x1b'));
}

#[test]
fn without_a_trusted_root_nothing_is_called_authentic() {
    // [RCP-7]
    let message = Sample::answer().message();
    let replay = Unverified::new(message).verify(None).unwrap();
    let tree = tree(&replay, Style::Plain);
    assert!(tree.contains("verdict  consistent, not authentic"), "{tree}");
    assert!(tree.contains("  unproved\n"), "{tree}");
    assert!(!tree.contains("vouched"), "{tree}");
}

#[test]
fn colours_distinguish_the_grades() {
    let sample = Sample::answer();
    let shown = tree(&sample.replay(), Style::Coloured);
    let unproved = Unverified::new(sample.message()).verify(None).unwrap();
    let unproved = tree(&unproved, Style::Coloured);
    for (tree, part) in [
        (&shown, "\x1b[32msigned by caller\x1b[0m"),
        (&shown, "\x1b[36mvouched by node\x1b[0m"),
        (&shown, "\x1b[32m200 ok\x1b[0m"),
        (&shown, "verdict  \x1b[32mauthentic"),
        (&unproved, "\x1b[33munproved\x1b[0m"),
        (&unproved, "verdict  \x1b[33mconsistent, not authentic"),
    ] {
        assert!(tree.contains(part), "{part:?}\n{tree}");
    }
}

#[test]
fn withheld_parts_are_labelled() {
    let withheld = Sample::answer().replay().withhold(&[
        Withheld::Field { layer: 0, field: 0 },
        Withheld::Body(0),
        Withheld::Body(2),
        Withheld::Layer(1),
    ]);
    let root = signing_key(NODE).public();
    let shown = tree(&withheld.verify(Some(&root)).unwrap(), Style::Plain);
    assert!(shown.contains("│    (private)        withheld, leaf "), "{shown}");
    assert!(shown.contains("│    body             withheld, hash "), "{shown}");
    assert!(shown.contains("│    layer            withheld, but for its core"), "{shown}");
    assert!(!shown.contains("Dexter") && !shown.contains("hello"), "{shown}");
}

#[test]
fn invalid_message_has_no_grades() {
    let mut message = Sample::answer().message();
    if let Some(Link::Layer(origin)) = message.links.first_mut() {
        origin.public.push(Field::new("accept", "x").unwrap());
    }
    let shown = untrusted_tree(&message.links, Some(&message.seal), Style::Coloured);
    assert!(shown.contains("\x1b[1m0 origin\x1b[0m"), "{shown}");
    assert!(!shown.contains("hash") && !shown.contains("verdict"), "{shown}");
}

#[test]
fn each_step_shows_its_hash_input_and_signer() {
    let replay = Sample::answer().replay();
    let steps = walk(&replay, Style::Plain);
    assert_eq!(steps.len(), 5, "{steps:#?}");
    assert!(
        steps[0].starts_with("0 origin") && steps[0].contains("over the hash; valid"),
        "{}",
        steps[0]
    );
    let head = replay.heads[0].to_string();
    assert!(steps[1].contains(&format!("hashed: prev     {head}")), "{}", steps[1]);
    assert!(steps[3].starts_with("seal") && steps[3].contains("R0 path"), "{}", steps[3]);
    assert!(steps[4].starts_with("verdict  authentic"), "{}", steps[4]);
}

#[test]
fn a_tree_fits_a_terminal_and_loses_nothing() {
    let replay = Sample::answer().replay();
    for style in [Style::Plain, Style::Coloured] {
        let whole = tree(&replay, style);
        for columns in [44, 80, 100] {
            let fitted = fit(&whole, columns);
            assert!(
                fitted.lines().all(|line| textwrap::core::display_width(line) <= columns),
                "{columns}\n{fitted}"
            );
            let marks = |text: &str| -> String {
                let plain = text.replace("\x1b[0m", "").replace("\x1b[", "");
                plain.chars().filter(|it| !"│├└─ \n".contains(*it)).collect()
            };
            if style == Style::Plain {
                assert_eq!(marks(&fitted), marks(&whole), "{columns}");
            }
        }
        assert_eq!(fit(&whole, 1000), whole);
        assert_eq!(fit(&whole, 10), whole);
    }
}
