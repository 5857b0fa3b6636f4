//! Search and erasure of duplex calls.

use cmtp_tests::{Home, OutputExt, assert_has};

use super::{audit, end, frame, parsed, reply, say};
use crate::api::duplex::scene::{Conversation, Duplex};

#[test]
fn search_finds_masked_text_and_text_that_spans_entries() {
    let duplex = Duplex::new("");
    let door = duplex.own_door();
    let [mut chat, mut other] = [(); 2].map(|()| duplex.api.converse(&door));
    let first = frame(0x01, b"for dex");
    say(&mut chat, &first[..11]);
    say(&mut other, &frame(0x81, b"another"));
    reply(&mut chat, b"\x81\x09mand");
    say(&mut chat, &[&first[11..], &frame(0x89, b"ping")].concat());
    say(&mut chat, &frame(0x80, b"ter"));
    reply(&mut chat, b"ark42");
    let id = end(chat);
    end(other);
    duplex.audit();
    for (text, is_found) in
        [("dexter", true), ("mandark", true), ("terark", false), ("dexping", false)]
    {
        for command in ["entries", "search"] {
            let found =
                audit(&duplex, command, &[&format!("--text={text}"), "--json"]).succeeded().out();
            assert_eq!(found.lines().count(), usize::from(is_found), "{command} {text}: {found}");
            assert_eq!(found.replace('-', "").contains(&id.replace('-', "")), is_found);
        }
    }
    // An excluded entry still has the start of the text.
    let found = audit(&duplex, "entries", &["--text", "dexter", "--type", "segment"]);
    assert_eq!(found.succeeded().out().lines().count(), 1);
}

#[test]
fn erasure_finds_text_that_is_split_over_messages() {
    // [ERA-10]
    let duplex = Duplex::new("");
    let door = duplex.own_door();
    let audio = r#"{"type":"audio.delta","delta":"AAAA"}"#;
    let long = format!("{{\"noise\":\"{}\"}}", "no ".repeat(20_000));
    let token = r#"{"text":"PART"}"#;
    let signed = r#"{"user":"zoe@example.com","text":"PART"}"#;
    let delta = r#"{"choices":[{"index":0,"delta":{"content":"PART"}}]}"#;
    let mut calls = Vec::new();
    // Each row has the first byte of the frames, the message of a part, and the messages before the last part.
    for (first, message, between, parts, is_erased) in [
        (0x81, "PART", vec![], ["to zoe", "@exam", "ple.com."], true),
        (
            0x81,
            r#"{"type":"text.delta","delta":"PART"}"#,
            vec![audio],
            ["zoe@", "example", ".com"],
            true,
        ),
        (0x82, r#"{"content":{"text":"PART"}}"#, vec![], ["zoe@", "example", ".com"], true),
        (0x81, r#"42["token","PART"]"#, vec![], ["zoe@", "example", ".com"], true),
        (0x81, r#"{"text":"PART"}"#, vec![&*long; 5], ["", "zoe@", "example.com"], true),
        (0x81, r#"{"text":"PART"}"#, vec![], ["jo", "zoe@", "example.com"], false),
        (0x81, r#"{"text":"PART"}"#, vec![&*long; 5], ["zoe@", "example.com", ".au"], false),
        // One message has the whole address, and its neighbors decide.
        (0x81, "PART", vec![], ["to ", "zoe@example.com", ".au"], false),
        (0x81, token, vec![], ["jo", "zoe@example.com", " wrote"], false),
        (0x81, delta, vec![audio], ["to ", "zoe@example.com", "pany.org"], false),
        (0x82, token, vec![&*long; 5], ["to ", "zoe@example.com", ".au"], false),
        (0x81, delta, vec![audio], ["to ", "zoe@example.com", " today"], true),
        (0x81, token, vec![], ["hello", "to zoe@example.com today", "bye"], true),
        (0x81, token, vec![], ["zoe@example.com", ".au, ", "zoe@example.com"], true),
        (0x81, signed, vec![&*long; 5], ["one", "two", "three"], true),
        (0x81, r#"{"PART":1}"#, vec![], ["jo", "zoe@example.com", ".au"], true),
    ] {
        let mut chat = duplex.api.converse(&door);
        let [one, two, three] = parts.map(|part| message.replace("PART", part));
        for text in [&*one, &*two].into_iter().chain(between).chain([&*three]) {
            let length = match u16::try_from(text.len()).unwrap().to_be_bytes() {
                [0, short @ ..126] => vec![short],
                [high, low] => vec![126, high, low],
            };
            reply(&mut chat, &[&[first], &length[..], text.as_bytes()].concat());
        }
        calls.push((end(chat), is_erased));
    }
    duplex.audit();
    // The calls with a longer word are kept and listed.
    let output = duplex.node.cmtpd(&["erase", "--redact", "--text", "zoe@example.com", "--yes"]);
    let kept = calls.iter().filter(|(_, is_erased)| !is_erased).count();
    let output = output.exited(1);
    assert_eq!(output.err().matches("  entry ").count(), kept, "{}", output.err());
    for (row, (id, is_erased)) in calls.iter().enumerate() {
        let view = parsed(&audit(&duplex, "show", &[id, "--json"]));
        assert_eq!(view["content"] != "readable", *is_erased, "row {row}: {}", output.err());
    }
}

#[test]
fn erasure_finds_a_mention_and_fails_while_its_call_is_open() {
    // [ERA-4]
    let duplex = Duplex::new("");
    let door = duplex.own_door();
    let person = Home::new().did.clone();
    let [mut chat, mut other] = [(); 2].map(|()| duplex.api.converse(&door));
    let message = frame(0x81, person.as_bytes());
    say(&mut chat, &message[..30]);
    reply(&mut chat, b"\x81\x02ok");
    say(&mut chat, &message[30..]);
    say(&mut other, &frame(0x81, format!("{person}x").as_bytes()));
    let erase = ["erase", "--redact", "--of", &person, "--mentions", "--yes"];
    assert_has(&duplex.node.cmtpd(&erase).exited(1).err(), &["1 duplex call is still open"]);
    let id = end(chat);
    duplex.node.cmtpd(&erase).succeeded();
    assert_erased(&duplex, &id);
    // The longer word is no mention, so its call is not affected.
    other.exchange();
    end(other);
    assert!(has(&duplex, &person));
    duplex.audit();
}

#[test]
fn erasure_of_a_caller_or_a_message_fails_until_the_call_ends() {
    // [ERA-4]
    let duplex = Duplex::new("");
    let door = duplex.own_door();
    let chat = private_chat(duplex.api.converse(&door));
    let id = chat.head.id().to_owned();
    duplex.node.cmtpd(&["erase", "--forget", &id, "--yes"]).exited(1);
    let erase = ["erase", "--forget", "--of", &duplex.home.did, "--yes"];
    assert_has(
        &duplex.node.cmtpd(&erase).exited(1).err(),
        &["still open", &format!("`cmtpd revoke {}`", duplex.home.did)],
    );
    assert!(has(&duplex, "private"));
    duplex.node.cmtpd(&["revoke", &duplex.home.did]).succeeded();
    chat.assert_cut();
    duplex.audit();
    duplex.node.cmtpd(&erase).succeeded();
    assert_erased(&duplex, &id);
    duplex.audit();
}

#[test]
fn erasure_of_a_user_cuts_their_calls_and_reaches_every_piece() {
    // [ERA-12]
    let duplex = Duplex::new("");
    for entrance in [duplex.shared_door(&[]), duplex.listener()] {
        let chat = private_chat(duplex.api.converse(&entrance));
        let upload = entrance.upload(Some(1_000_000));
        upload.write_later(b"private ".repeat(25_000));
        let (_, mut api) = duplex.api.accept();
        api.read(200_000);
        let erase = ["erase", "--forget", "--user", "api_key/ada", "--yes"];
        let erased = duplex.node.cmtpd(&erase).succeeded().out();
        assert_has(&erased, &["of them); recorded in entry"]);
        assert_erased(&duplex, chat.assert_cut().id());
        assert!(!has(&duplex, "private"));
        duplex.audit();
    }
}

#[test]
fn an_invalid_frame_hides_nothing_from_search_and_erasure() {
    let duplex = Duplex::new("");
    let door = duplex.own_door();
    let person = Home::new().did.clone();
    let mut chat = duplex.api.converse(&door);
    say(&mut chat, &frame(0x41, b"private"));
    say(&mut chat, &frame(0x81, person.as_bytes()));
    let id = end(chat);
    duplex.audit();
    assert!(has(&duplex, "private") && has(&duplex, &person));
    assert_has(
        &audit(&duplex, "show", &[&id]).succeeded().out(),
        &["invalid (reserved bit)", &person],
    );
    duplex.node.cmtpd(&["erase", "--redact", "--of", &person, "--mentions", "--yes"]).succeeded();
    assert_erased(&duplex, &id);
}

#[test]
fn erasure_names_the_user_of_an_open_call_and_the_commands_that_end_it() {
    // [ERA-4]
    let duplex = Duplex::new("");
    let chat = private_chat(duplex.api.converse(&duplex.listener()));
    let erase = ["erase", "--forget", "--of", "0xS:shop:chat", "--yes"];
    let error = duplex.node.cmtpd(&erase).exited(1).err();
    assert_has(
        &error,
        &["`cmtpd erase --user api_key/ada`", "`cmtpd api-key remove ada --for shop`"],
    );
    assert!(!error.contains("cmtpd revoke"), "{error}");
    duplex.node.cmtpd(&["api-key", "remove", "ada", "--for", "shop"]).succeeded();
    chat.assert_cut();
    duplex.audit();
    duplex.node.cmtpd(&erase).succeeded();
}

fn private_chat(mut chat: Conversation) -> Conversation {
    for _ in 0..15 {
        say(&mut chat, &frame(0x81, b"private"));
        reply(&mut chat, b"\x81\x07private");
    }
    chat
}

fn has(duplex: &Duplex, text: &str) -> bool {
    !audit(duplex, "entries", &[&format!("--text={text}")]).succeeded().stdout.is_empty()
}

#[track_caller]
fn assert_erased(duplex: &Duplex, id: &str) {
    let view = parsed(&audit(duplex, "show", &[id, "--json"]));
    assert!(view["content"] != "readable" && view["conversation"].is_null(), "{view}");
    assert!(!has(duplex, "private"));
}
