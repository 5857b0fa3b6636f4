//! `cmtp audit verify --decide`, on an honest node and on one that lost a write. `cmtp-spec/spec/20-audit.md`.

use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::{Home, Node};

fn audit(home: &Home, line: &str) -> (Option<i32>, String) {
    let output = home.cmtp(["audit", "verify"].into_iter().chain(line.split(' ')));
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn an_honest_node_decided_as_the_auditor_does() {
    // [AUD-14]
    let (node, home, other) = (Node::start(""), Home::new(), Home::new());
    let all = ["0xS:**", "0xE:**", "0xR:**"].map(|it| ["--scope", it, "--write", it]).concat();
    let token = node.grant(&home.did, &all);
    std::fs::write(home.file("batch"), "put a x --if-absent\nput b y --ttl 600\n").unwrap();
    let batch = format!("batch ~0x001 {}", home.file("batch").display());
    let transfer = format!("name transfer ~a.mcom {}", other.did);
    let writes = [
        ("put ~0x001:first x", 0),
        ("put ~0x001:a x", 0),
        ("put ~0x001:a y --if-version 7", 1),
        ("del ~0x001:a", 0),
        (&batch, 0),
        (&batch, 1),
        ("put ~0x001:b z --if-version 1", 0),
        ("pub ~news x", 0),
        ("pub ~news y", 0),
        ("name register ~a.mcom 0xS:echo", 0),
        ("name release ~a.mcom", 0),
        ("name register ~a.mcom 0xS:echo", 0),
        (&transfer, 0),
        ("name renew ~a.mcom", 1),
    ];
    for (line, code) in writes {
        let line = format!("{line} --token {token}").replace('~', &node.url(""));
        assert_eq!(home.cmtp(line.split(' ')).status.code(), Some(code), "{line}");
    }
    let line = format!("{} --decide --pin {}", node.data().display(), node.did);
    let (code, said) = audit(&home, &line);
    assert!(
        code == Some(0) && said.contains("decisions 14\n  decisions-not-checked 0\n"),
        "{said}"
    );
    // The erased write, and the first behind it of `a` and of `b`.
    assert!(
        node.cmtpd(&["erase", "--forget", "--of", "0xS:0x001:first", "--yes"]).status.success()
    );
    let (code, said) = audit(&home, &line);
    assert!(
        code == Some(0) && said.contains("decisions 11\n  decisions-not-checked 3\n"),
        "{said}"
    );
}

#[test]
fn a_version_that_was_given_twice_is_found() {
    // [AUD-14]
    let home = Home::new();
    let plan = Plan { entries: 0, file_entries: 100, commit_entries: 2, is_archive: false };
    let mut maker = Maker::new(&home.file("node"), plan);
    maker.keep("0x001:a", b"first");
    let second = maker.next_index();
    maker.keep("0x001:a", b"as if there was none");
    let archive = maker.finish();
    let line = format!("{} --pin {}", archive.folder.display(), archive.node);
    assert_eq!(audit(&home, &line).0, Some(0));
    let (code, said) = audit(&home, &format!("{line} --decide"));
    assert!(
        code == Some(4)
            && said.contains(&format!("entry {second}"))
            && said.contains("\"version 2\""),
        "{said}"
    );
}
