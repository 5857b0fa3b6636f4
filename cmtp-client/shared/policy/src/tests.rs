//! Tests of policy validation and evaluation.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Fqmn, Pattern, PolicyFiles, PublicKey, SigningKey};
use cmtp_spec::limits;

use super::*;

fn files(texts: &[(&str, &str)]) -> PolicyFiles {
    let mut files = PolicyFiles::default();
    for (name, text) in texts {
        files.insert(name, text.as_bytes().to_vec()).unwrap();
    }
    files
}

fn set(text: &str) -> Policies {
    Policies::of(&files(&[("a.cedar", text)])).unwrap()
}

fn persona(seed: u8) -> PublicKey {
    SigningKey::from_seed(&[seed; 32]).unwrap().public()
}

/// Returns the decision for persona 1 with this subject.
fn decide(policies: &Policies, subject: &Subject, granted: GrantedBy, target: &str) -> String {
    let target = Fqmn::parse(target).unwrap();
    let question = Question { principal: persona(1), subject, granted, target: &target };
    let decision = policies.decide(&question);
    // A cached decision equals a fresh one.
    let decider = Decider::new(policies.clone());
    for _ in 0..2 {
        assert_eq!(*decider.decide(&question), decision);
    }
    decision.to_string()
}

fn decide_without_subject(policies: &Policies, target: &str) -> String {
    decide(policies, &Subject::default(), GrantedBy::Session, target)
}

#[test]
fn a_forbid_applies_if_it_would_with_uncertain_groups() {
    // [POL-21]
    let attributes = BTreeMap::from([("groups-missing".to_owned(), "school corp".to_owned())]);
    let subject = Subject { attributes, ..Subject::default() };
    let groups =
        |count: u8| Vec::from_iter((0..count).map(|it| format!("Group::\"corp/{it}\""))).join(", ");
    let elsewhere = |count| {
        format!("when {{ principal in [{}] && resource in Fqmn::\"0xS:b\" }}", groups(count))
    };
    for (condition, expected) in [
        (r#"when { principal in Group::"corp/a" }"#, "denied: a#1"),
        (
            r#"when { principal in Group::"corp/a" } unless { principal in Group::"corp/b" }"#,
            "denied: a#1",
        ),
        (
            r#"when { principal in Group::"corp/a" && principal in Group::"school/b" }"#,
            "denied: a#1",
        ),
        (r#"when { principal in [Group::"other/a", Group::"corp"] }"#, "allowed: a#0"),
        (elsewhere(8).as_str(), "allowed: a#0"),
        (elsewhere(9).as_str(), "denied: a#1"),
    ] {
        let policies = set(&format!(
            "permit (principal, action, resource); forbid (principal, action, resource) {condition};"
        ));
        assert_eq!(
            decide(&policies, &subject, GrantedBy::Session, "0xS:a"),
            expected,
            "{condition}"
        );
        assert_eq!(decide_without_subject(&policies, "0xS:a"), "allowed: a#0");
    }
    // An uncertain group satisfies no permit.
    let policies = set(r#"permit (principal in Group::"corp/a", action, resource);"#);
    assert_eq!(decide(&policies, &subject, GrantedBy::Session, "0xS:a"), "denied");
}

#[test]
fn nothing_is_allowed_unless_something_permits_it_and_nothing_forbids_it() {
    // [POL-1] [POL-8]
    assert_eq!(decide_without_subject(&set(""), "0xS:a"), "denied");
    assert_eq!(
        decide_without_subject(&Policies::of(&PolicyFiles::default()).unwrap(), "0xS:a"),
        "denied"
    );
    let permits = "@id(\"z\") permit (principal, action, resource);
        permit (principal, action == Action::\"read\", resource);";
    assert_eq!(decide_without_subject(&set(permits), "0xS:a"), "allowed: a#1 z");
    assert_eq!(decide_without_subject(&set(permits), "0xSW:a"), "allowed: z");
    let forbids = format!("{permits} forbid (principal, action, resource in Fqmn::\"0xS:a\");");
    assert_eq!(decide_without_subject(&set(&forbids), "0xS:a:b"), "denied: a#2");
    assert_eq!(decide_without_subject(&set(&forbids), "0xS:b"), "allowed: a#1 z");
}

#[test]
fn policies_see_action_resource_groups_attributes_and_grant() {
    let text = r#"
        @id("action") permit (principal, action == Action::"register", resource == Fqmn::"0xR:register:a");
        @id("group") permit (principal in Group::"editors", action, resource in Fqmn::"0xS:g");
        @id("tag") permit (principal, action, resource in Fqmn::"0xS:t")
            when { principal.hasTag("country") && principal.getTag("country") == "ch" };
        @id("opcode") permit (principal, action, resource) when { resource.opcode == "0xE" };
        @id("operator") permit (principal, action, resource in Fqmn::"0xA") when { context.granted == "operator" };"#;
    let did = persona(1);
    let policies = set(&format!(
        "{text} @id(\"who\") permit (principal == Persona::\"{did}\", action, resource in Fqmn::\"0xC\");"
    ));
    let subject = Subject {
        groups: BTreeSet::from(["editors".to_owned()]),
        attributes: BTreeMap::from([("country".to_owned(), "ch".to_owned())]),
    };
    let other = Subject {
        attributes: BTreeMap::from([("country".to_owned(), "de".to_owned())]),
        ..Subject::default()
    };
    // The target, then the decisions for `subject`, for `other` and for an operator's grant.
    let table = [
        ("0xRW:register:a", "allowed: action", "allowed: action", "allowed: action"),
        ("0xR:register:a", "denied", "denied", "denied"),
        ("0xS:g:1", "allowed: group", "denied", "denied"),
        ("0xSW:g:1", "allowed: group", "denied", "denied"),
        ("0xS:t", "allowed: tag", "denied", "denied"),
        ("0xE:0xR:a:b", "allowed: opcode", "allowed: opcode", "allowed: opcode"),
        ("0xEW:0xR:a:b", "allowed: opcode", "allowed: opcode", "allowed: opcode"),
        ("0xAW:box", "denied", "denied", "allowed: operator"),
        ("0xCW:a", "allowed: who", "allowed: who", "allowed: who"),
        // [POL-2]
        ("0xI:log:proof", "allowed", "allowed", "allowed"),
        ("0xI:identity", "denied", "denied", "denied"),
    ];
    for (target, known, unknown, granted) in table {
        assert_eq!(decide(&policies, &subject, GrantedBy::Session, target), known, "{target}");
        assert_eq!(decide(&policies, &other, GrantedBy::Session, target), unknown, "{target}");
        let by_operator = decide(&policies, &Subject::default(), GrantedBy::Operator, target);
        assert_eq!(by_operator, granted, "{target}");
    }
}

#[test]
fn a_policy_that_fails_never_allows() {
    // [POL-3]
    let overflow = "9223372036854775807 + 1 == 0 || context.granted == \"x\"";
    let all = "@id(\"all\") permit (principal, action, resource);";
    let forbid = format!("@id(\"f\") forbid (principal, action, resource) when {{ {overflow} }};");
    assert_eq!(decide_without_subject(&set(&format!("{all}{forbid}")), "0xS:a"), "denied: f");
    assert_eq!(decide_without_subject(&set(&forbid), "0xS:a"), "denied: f");
    let permit = format!("permit (principal, action, resource) when {{ {overflow} }};");
    assert_eq!(decide_without_subject(&set(&permit), "0xS:a"), "denied");
    assert_eq!(decide_without_subject(&set(&format!("{all}{permit}")), "0xS:a"), "allowed: all");
}

#[test]
fn default_policies_are_valid_and_decide_as_documented() {
    let policies = Policies::of(&files(&[("default.cedar", DEFAULT_POLICIES)])).unwrap();
    assert_eq!(policies.ids().collect::<Vec<_>>(), ["everybody", "operator"]);
    assert_eq!(decide_without_subject(&policies, "0xS:echo"), "allowed: everybody");
    assert_eq!(decide_without_subject(&policies, "0xS:time:ticks"), "allowed: everybody");
    assert_eq!(decide_without_subject(&policies, "0xSW:echo"), "denied");
    assert_eq!(decide_without_subject(&policies, "0xS:0x001:color"), "denied");
    let operator = |target| decide(&policies, &Subject::default(), GrantedBy::Operator, target);
    assert_eq!(operator("0xSW:0x001:color"), "allowed: operator");
    assert_eq!(operator("0xS:echo"), "allowed: everybody operator");
    // The examples in the file's comments are valid.
    let more: Vec<_> = DEFAULT_POLICIES.split_once("Examples:").unwrap().1.lines().collect();
    let more: String = more.iter().map(|line| line.trim_start_matches("//")).collect();
    assert_eq!(set(&more).ids().collect::<Vec<_>>(), ["editors", "no-deploys"]);
}

#[test]
fn errors_give_file_line_cause_and_fix() {
    // [POL-4] [POL-6]
    let long = "n".repeat(65);
    let long_id = format!("@id(\"{long}\") permit (principal, action, resource);");
    let one = "permit (principal, action, resource);";
    let many = one.repeat(usize::try_from(limits::POLICIES_MAX).unwrap() + 1);
    // The files, and the texts that the error must contain.
    type Row<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);
    let table: [Row<'_>; 14] = [
        (
            &[("a.cedar", "\n\npermit (principal, action)")],
            &["a.cedar, line 3", "such as: permit ("],
        ),
        (&[("a.cedar", "\npermit (principal, action, resource)\n")], &["a.cedar, line", "such as"]),
        (
            &[
                ("a.cedar", one),
                ("b.cedar", "permit (principal, action == Action::\"raed\", resource);"),
            ],
            &["b.cedar, line 1", "policy b#0", "raed", "did you mean", "cmtpd policy --help"],
        ),
        (
            &[(
                "a.cedar",
                "\n\npermit (principal, action, resource)\nwhen { context.grantd == \"x\" };",
            )],
            &["a.cedar, line 4, policy a#0", "grantd", "did you mean"],
        ),
        (
            &[(
                "a.cedar",
                "permit (principal, action, resource) when { principal.getTag(\"a\") == \"b\" };",
            )],
            &["a.cedar, line 1", "tag"],
        ),
        (
            &[("a.cedar", "permit (principal == User::\"x\", action, resource);")],
            &["a.cedar", "User", "cmtpd policy --help"],
        ),
        (
            &[("a.cedar", "permit (principal, action, resource) when { resource.opcode == 7 };")],
            &["a.cedar, line 1", "policy a#0"],
        ),
        (
            &[("a.cedar", "permit (principal == ?principal, action, resource);")],
            &["a.cedar", "template"],
        ),
        (
            &[("a.cedar", "@id(\"a b\") permit (principal, action, resource);")],
            &["\"a b\"", "@id("],
        ),
        (&[("a.cedar", "@id permit (principal, action, resource);")], &["\"\"", "@id("]),
        (&[("a.cedar", &long_id)], &["1 to 64", &long]),
        (
            &[("a.cedar", one), ("b.cedar", "@id(\"a#0\") permit (principal, action, resource);")],
            &["b.cedar, policy a#0", "another policy has that id"],
        ),
        (&[("a.cedar", &many)], &["a.cedar", "more than 8192 policies"]),
        (&[("a.cedar", "\u{0}")], &["a.cedar, line 1"]),
    ];
    for (texts, named) in table {
        let error = Policies::of(&files(texts)).unwrap_err().to_string();
        for part in named {
            assert!(error.contains(part), "{part:?} is not named: {error}");
        }
        assert!(!error.contains('\n'), "{error}");
    }
    let mut bytes = PolicyFiles::default();
    bytes.insert("a.cedar", vec![0xff]).unwrap();
    assert!(Policies::of(&bytes).unwrap_err().to_string().contains("must be in UTF-8"));
}

#[test]
fn a_set_round_trips_through_the_journal() {
    // [POL-7] [POL-10]
    let files = files(&[("b.cedar", "permit (principal, action, resource);"), ("a.cedar", "")]);
    let policies = Policies::of(&files).unwrap();
    assert_eq!(policies.digest(), Digest::of(policies.note()));
    assert_eq!(policies.digest(), files.digest());
    let again = Policies::from_note(policies.note()).unwrap();
    assert_eq!((again.digest(), again.ids().collect::<Vec<_>>()), (files.digest(), vec!["b#0"]));
    let none = Policies::from_note(b"").unwrap();
    assert_eq!((none.digest(), none.is_enabled()), (Digest::of(b""), false));
    assert_eq!(decide_without_subject(&none, "0xS:a"), "allowed");
    assert!(Policies::from_note(b"x").is_err());
}

#[test]
fn only_policy_files_are_loaded() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let is_missing = Policies::load(&folder.path().join("x")).unwrap_err().to_string();
    assert!(is_missing.contains("No such file"), "{is_missing}");
    assert_eq!(Policies::load(folder.path()).unwrap().ids().count(), 0);
    write("a.cedar", "permit (principal, action, resource);");
    write("notes.txt", "not one");
    write(".b.cedar", "not one either");
    let policies = Policies::load(folder.path()).unwrap();
    assert_eq!(policies.ids().collect::<Vec<_>>(), ["a#0"]);
    let max = usize::try_from(limits::POLICY_BYTES_MAX).unwrap();
    for (name, text, named) in [
        ("b c.cedar", String::new(), "rename it"),
        ("b.cedar", "x".repeat(max), "more than 8388608 bytes"),
        ("b.cedar", "x".repeat(max + 1), "more than 8388608 bytes"),
    ] {
        write(name, &text);
        let error = Policies::load(folder.path()).unwrap_err().to_string();
        let folder = folder.path().join(name);
        assert!(error.contains(named), "{error}");
        assert!(error.contains(&folder.parent().unwrap().display().to_string()), "{error}");
        std::fs::remove_file(folder).unwrap();
    }
    std::fs::create_dir(folder.path().join("d.cedar")).unwrap();
    assert!(Policies::load(folder.path()).unwrap_err().to_string().contains("not a regular file"));
}

#[test]
fn the_cache_is_bounded_and_keyed_by_every_input() {
    let policies = set(
        "permit (principal in Group::\"g\", action, resource) when { context.granted == \"session\" };",
    );
    let decider = Decider::with_capacity(policies, 512);
    let (member, non_member) = (
        Subject { groups: BTreeSet::from(["g".to_owned()]), ..Subject::default() },
        Subject::default(),
    );
    let target = Fqmn::parse("0xS:a").unwrap();
    for principal in [persona(1), persona(2)] {
        for (subject, granted, expected) in [
            (&member, GrantedBy::Session, true),
            (&non_member, GrantedBy::Session, false),
            (&member, GrantedBy::Operator, false),
        ] {
            let question = Question { principal, subject, granted, target: &target };
            assert_eq!(decider.decide(&question).is_allowed, expected);
        }
    }
    assert_eq!(decider.cached(), 6);
    for number in 0..2_000_u32 {
        let principal = PublicKey(Digest::of(&number.to_be_bytes()).0);
        let (subject, granted) = (&non_member, GrantedBy::Session);
        decider.decide(&Question { principal, subject, granted, target: &target });
    }
    assert!(decider.cached() <= 512, "{}", decider.cached());
}

#[test]
fn targets_share_a_cached_decision_only_if_no_policy_can_tell_them_apart() {
    // [POL-1]
    let policies = set(r#"
        permit (principal, action, resource in Fqmn::"0xS:a");
        forbid (principal, action, resource == Fqmn::"0xS:a:b");
        forbid (principal, action == Action::"write", resource) when { resource in [Fqmn::"0xS:a:a:b"] };
        permit (principal, action, resource) when { resource.opcode == "0xE" } unless { [Fqmn::"0xE:b"].contains(resource) };
        permit (principal, action, resource) when { Fqmn::"0xS:b:b" in Fqmn::"0xS:b" };
    "#);
    let decider = Decider::new(policies.clone());
    let mut targets = ["0xS", "0xSW", "0xE", "0xEW"].map(str::to_owned).to_vec();
    for _ in 0..4 {
        let below = |parent: &String| ["a", "b", "ab"].map(|segment| format!("{parent}:{segment}"));
        targets = targets.iter().flat_map(below).collect();
        for text in &targets {
            let (subject, target) = (&Subject::default(), &Fqmn::parse(text).unwrap());
            let question =
                Question { principal: persona(1), subject, granted: GrantedBy::Session, target };
            assert_eq!(*decider.decide(&question), policies.decide(&question), "{text}");
        }
    }
    // At each of 6 named resources, below it, and below none: each to read and to write.
    assert_eq!(decider.cached(), 2 * (2 * 6 + 2));
}

#[test]
fn a_policy_that_matches_nothing_is_rejected() {
    // [POL-15]
    let did = persona(1).to_string();
    let table = [
        ("resource in Fqmn::\"0xSW:0x001:color\"", "write Fqmn::\"0xS:0x001:color\""),
        ("resource in Fqmn::\"0xS:0x001:*\"", "write Fqmn::\"0xS:0x001\""),
        ("resource in [Fqmn::\"0xS:a\", Fqmn::\"0xs:b\"]", "write Fqmn::\"0xS:b\""),
        ("principal == Persona::\"did:key:z6Mk…\"", "whole DID"),
        ("context.granted == \"Session\"", "\"operator\" or \"session\""),
        ("\"operater\" != context[\"granted\"]", "\"operator\" or \"session\""),
        ("[\"session\", \"all\"].contains(context.granted)", "\"operator\" or \"session\""),
        ("resource.opcode == \"0xSW\"", "such as \"0xS\""),
    ];
    for (condition, fix) in table {
        let text = format!(
            "permit (principal, action, resource);\n@id(\"f\")\nforbid (principal, action, resource)\n// Now.\nwhen {{ {condition} }};"
        );
        let policies = set(&text);
        let message = policies.check(&Policies::none()).unwrap_err().to_string();
        assert!(
            message.starts_with("a.cedar, line 5, policy f: ") && message.contains(fix),
            "{message}"
        );
        // A misspelled policy that is already active does not block other changes.
        let more =
            set(&format!("forbid (principal, action, resource in Fqmn::\"0xS:new\");\n{text}"));
        assert!(more.check(&policies).is_ok());
        assert!(decide_without_subject(&more, "0xS:new").starts_with("denied: a#0"));
    }
    let good = format!(
        "forbid (principal == Persona::\"{did}\", action, resource in Fqmn::\"0xS\")
         when {{ context.granted == \"session\" && resource.opcode == \"0xS\" && principal.hasTag(\"Session\") }};"
    );
    assert!(set(&good).misspelled().is_empty(), "{:?}", set(&good).misspelled());
}

#[test]
fn ignored_policy_files_are_listed() {
    let folder = tempfile::tempdir().unwrap();
    let forbid = "// No.\n  forbid (principal, action, resource);";
    for (name, text) in [
        ("a.cedar", forbid),
        ("deny.cedar.txt", forbid),
        ("deny.CEDAR", forbid),
        ("deny.txt", forbid),
        ("README.md", "how to permit (or forbid) things"),
        (".a.cedar.swp", forbid),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    std::fs::create_dir(folder.path().join("new")).unwrap();
    std::fs::write(folder.path().join("new/b.cedar"), forbid).unwrap();
    let found = passed_over(folder.path()).unwrap();
    assert_eq!(found, ["deny.CEDAR", "deny.cedar.txt", "deny.txt", "new/b.cedar"]);
}

#[test]
fn a_journalled_set_may_have_any_line_ending() {
    let mut files = PolicyFiles::default();
    files.insert("a.cedar", "// all\rpermit (principal, action, resource);\r").unwrap();
    assert!(Policies::of(&files).is_ok());
}

#[test]
fn a_byte_order_mark_is_ignored() {
    // [POL-7]
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.cedar");
    let text = "permit (principal, action, resource);\r\n";
    std::fs::write(&path, text).unwrap();
    let clean = Policies::load(folder.path()).unwrap().digest();
    std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
    assert_eq!(Policies::load(folder.path()).unwrap().digest(), clean);
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&path, utf16).unwrap();
    let message = Policies::load(folder.path()).unwrap_err().to_string();
    assert!(message.contains("a.cedar: line 1: has a NUL byte"), "{message}");
}

#[test]
fn representatives_decide_as_all_targets_of_their_pattern_do() {
    // [CON-18]
    let paths = |words: &[&str], depth: usize| {
        let longer = |paths: &Vec<String>| {
            Some(
                paths
                    .iter()
                    .flat_map(|it| words.iter().map(move |w| format!("{it}:{w}")))
                    .collect(),
            )
        };
        let levels = std::iter::successors(Some(vec!["0xS".to_owned()]), longer);
        levels.skip(1).take(depth).flatten().collect::<Vec<_>>()
    };
    let targets: Vec<_> =
        paths(&["a", "0", "z"], 4).iter().map(|it| Fqmn::parse(it).unwrap()).collect();
    let patterns = paths(&["a", "0", "*", "**"], 3);
    let patterns: Vec<_> = patterns.iter().filter_map(|it| Pattern::parse(it).ok()).collect();
    let all = "permit (principal, action, resource);";
    for text in [
        format!(r#"{all} forbid (principal, action, resource == Fqmn::"0xS:a:0");"#),
        format!(r#"{all} forbid (principal, action, resource in Fqmn::"0xS:0:a:a");"#),
        format!(
            r#"{all} forbid (principal, action, resource in Fqmn::"0xS:a")
            unless {{ resource == Fqmn::"0xS:a" || resource in Fqmn::"0xS:a:0" }};"#
        ),
        r#"permit (principal, action, resource in Fqmn::"0xS:0");"#.to_owned(),
    ] {
        let decider = Decider::new(set(&text));
        let (principal, subject, granted) = (persona(1), &Subject::default(), GrantedBy::Session);
        let allows = |target: &Fqmn| {
            decider.decide(&Question { principal, subject, granted, target }).is_allowed
        };
        for pattern in &patterns {
            assert_eq!(
                decider.policies().representatives(pattern).iter().all(allows),
                targets.iter().filter(|it| pattern.covers(it)).all(allows),
                "{pattern} under {text}"
            );
        }
    }
}

#[test]
fn an_unresolved_target_is_denied_if_an_exclusion_at_its_peer_could_apply() {
    // [MSH-31]
    let expand = |text: &str| {
        text.replace("BANK", &persona(2).multibase())
            .replace("OTHER", &persona(3).multibase())
            .replace("ADDRESS", &format!("0x{}", "a".repeat(40)))
            .replace("DEEP", &["a"; 29].join("/"))
    };
    let any = |resource: &str| format!("(principal, action, resource in Fqmn::{resource:?})");
    let when =
        |resource: &str, condition: &str| format!("{} when {{ {condition} }}", any(resource));
    let name = "0xP:BANK:0xR:a.mcom";
    let write = r#"action == Action::"write""#;
    let forbids = [
        (any("0xP:BANK:0xS:a:b"), name, true),
        (any("0xP:BANK:0xE:news"), name, true),
        (any("0xP:BANK:0xE:0xS:0x001"), name, true),
        (any("0xP:BANK:0xA:token:balance"), name, true),
        (any("0xP:BANK:0xR:b.mcom"), name, true),
        (r#"(principal, action, resource == Fqmn::"0xP:BANK:0xS:a")"#.to_owned(), name, true),
        (when("0xP", r#"!(resource in Fqmn::"0xP:BANK:0xR")"#), name, true),
        (when("0xP:BANK:0xS:a", r#"context.granted == "session""#), name, true),
        (when("0xP:BANK:0xS:a", r#"principal in Group::"interns""#), name, false),
        (when("0xP:BANK:0xS:a", write), name, false),
        (any("0xP:OTHER:0xS:a"), name, false),
        (any("0xS"), name, false),
        (any("0xP:BANK:0xS:a"), "0xP:BANK:0xR:list", true),
        (any("0xP:BANK:0xS:a"), "0xP:BANK:0xS:b", false),
        (any("0xP:BANK:0xS:a"), "0xPW:BANK:0xR:renew:a.mcom", false),
        (any("0xP:BANK:0xR:b.mcom"), "0xP:BANK:0xE:0xR:B.mcom", true),
        (any("0xP:BANK:0xE:0xR:b.mcom"), "0xP:BANK:0xE:0xR:b。mcom", true),
        (any("0xP:BANK:0xR:b.mcom"), "0xP:BANK:0xE:0xR:a.mcom", false),
        (any("0xP:BANK:0xS:a"), "0xP:BANK:0xE:0xR:B.mcom", false),
        (any("0xP:BANK:0xA:token"), "0xP:BANK:0xA:ADDRESS:balance", true),
        (when("0xP:BANK:0xA:token:mint", write), "0xPW:BANK:0xA:^1:ADDRESS:mint", true),
        (when("0xP:BANK:0xA:token:mint", write), "0xP:BANK:0xA:ADDRESS:balance", false),
        (any("0xP:BANK:0xA:token:mint"), "0xPW:BANK:0xA:token:send", false),
        (any("0xP:BANK:0xS:a"), "0xPW:BANK:0xA:ADDRESS:mint", false),
        // A reading of the path has too many elements for the prefix.
        (any("0xP:BANK:0xS:api:a"), "0xP:BANK:0xS:api:DEEP", true),
        (any("0xP:OTHER:0xS:api:a"), "0xP:BANK:0xS:api:DEEP", false),
        (any("0xP:BANK:0xS:api:a"), "0xP:BANK:0xS:api:b/c", false),
    ];
    let forbids = forbids.map(|(forbid, target, is_denied)| {
        (format!("permit (principal, action, resource); forbid {forbid};"), target, is_denied)
    });
    let permit = |resource: &str| format!("permit {};", any(resource));
    let except = |resource: &str, excluded: &str| {
        format!("permit {} unless {{ resource in Fqmn::{excluded:?} }};", any(resource))
    };
    let permit_if = |condition: &str| format!("permit {};", when("0xP:BANK", condition));
    let but_secret = || except("0xP:BANK", "0xP:BANK:0xS:secret");
    let address = "0xPW:BANK:0xA:ADDRESS:mint";
    let feed = "0xP:BANK:0xE:0xR:B.mcom";
    let permits = [
        (permit("0xP:BANK"), name, false),
        (permit("0xP:BANK:0xR"), name, false),
        (permit(name), name, false),
        (permit_if(&format!("resource == Fqmn::{name:?}")), name, false),
        (
            permit_if(&format!(r#"resource in [Fqmn::{name:?}, Fqmn::"0xP:BANK:0xS:a"]"#)),
            name,
            false,
        ),
        (but_secret(), name, true),
        (but_secret(), "0xP:BANK:0xS:a", false),
        (but_secret(), address, false),
        (but_secret() + &permit("0xP:BANK:0xS:a"), name, true),
        (but_secret() + &permit("0xP:BANK:0xS"), name, false),
        (but_secret() + &permit("0xP:BANK:0xR"), name, false),
        (but_secret() + &permit(name), name, false),
        (but_secret() + &except("0xP:BANK", "0xP:BANK:0xS"), name, true),
        (except("0xP:BANK", "0xP:BANK:0xS"), name, true),
        (except("0xP:BANK", "0xP:BANK:0xS:0"), name, true),
        (except("0xP", "0xP:OTHER"), name, false),
        (permit_if(r#"resource != Fqmn::"0xP:BANK:0xS:a""#), name, true),
        // Another spelling, or another name, may resolve to the excluded name.
        (except("0xP:BANK:0xR", "0xP:BANK:0xR:b.mcom"), name, true),
        (except("0xP:BANK:0xR", "0xP:BANK:0xR:b.mcom") + &permit("0xP:BANK:0xE"), feed, true),
        (permit("0xP:BANK:0xR") + &permit("0xP:BANK:0xE"), feed, false),
        (except("0xP:BANK:0xA", "0xP:BANK:0xA:token:mint"), address, true),
        (permit("0xP:BANK:0xA:ADDRESS"), address, false),
        (format!("{} forbid {};", permit(name), any("0xP:BANK:0xS:a")), name, true),
    ];
    for (text, target, is_denied) in forbids.into_iter().chain(permits) {
        let decider = Decider::new(set(&expand(&text)));
        let subject = &Subject::default();
        let decide = |target: &Fqmn| {
            let granted = GrantedBy::Session;
            decider.decide(&Question { principal: persona(1), subject, granted, target })
        };
        let target = Fqmn::parse(&expand(target)).unwrap();
        let forwarded = ForwardedTarget::parse(target.target()).unwrap();
        let readings = Readings::at_peer(&forwarded, None, Vec::new());
        let denied = readings.denied_unresolved(&target, decider.policies(), decide);
        assert_eq!(denied.is_some(), is_denied, "{target} under {text}");
    }
}

#[test]
fn exact_resources_are_those_without_the_targets_below() {
    for (rest, is_exact) in [
        ("resource == A)", true),
        ("resource) when { resource == A }", true),
        ("resource) unless { true && A != resource }", true),
        ("resource) when { [A].contains(resource) }", true),
        ("resource in A)", false),
        (r#"resource) when { resource in [A] && principal == Persona::"anonymous" }"#, false),
    ] {
        let rest = rest.replace('A', r#"Fqmn::"0xS:a""#);
        let policies = set(&format!("forbid (principal, action, {rest};"));
        let expected = Vec::from_iter(is_exact.then_some(("a#0", "0xS:a")));
        assert_eq!(Vec::from_iter(policies.exact_resources()), expected, "{rest}");
    }
}
