//! Audits of journals in which the operator changed contracts.

use std::rc::Rc;

use cmtp_client::policy::Policies;
use cmtp_codec::{Digest, Field, Fqmn, Layer, PolicyFiles, Salt};
use cmtp_contract::{Allowance, Changes, Context, EDITION, Offline, Request, interpreted, rows};
use cmtp_spec::{EntryType, FieldIndex, Status, Step, binding};
use cmtp_tests::Verdict;
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::modules::built;
use serde_json::{Value, json};

use super::scene::{code, reads_all};

const SALT: Salt = Salt([1; 16]);
const COUNT: &str = r#"{"do":[["count","n"]]}"#;

/// An operator who writes a journal with the node's key. It starts with the contracts `a` and `b`.
struct Operator {
    maker: Maker,
    world: Rc<Offline>,
    policies: Policies,
    address_of_a: String,
    _folder: tempfile::TempDir,
}

/// A call that has run, and that a test may change before it is recorded.
struct Call {
    origin: Layer,
    /// The layers between the admit and assemble layers.
    resolved: Vec<Layer>,
    time: u64,
    edition: Option<&'static str>,
    outcome: cmtp_contract::Outcome,
    names_changes: bool,
    has_changes: bool,
}

impl Operator {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let plan = Plan { entries: 0, file_entries: 99, commit_entries: 9, is_archive: false };
        let mut maker = Maker::new(folder.path(), plan);
        let text = r#"@id("all") permit (principal, action, resource);
            forbid (principal, action, resource)
            when { resource in [Fqmn::"0xA:a:all", Fqmn::"0xS:0x001:shut"] };"#;
        let mut files = PolicyFiles::default();
        files.insert("a.cedar", text.as_bytes().to_vec()).unwrap();
        let policies = Policies::of(&files).unwrap();
        maker.note(EntryType::POLICY, policies.note());
        let world = Rc::new(Offline::new(interpreted::load));
        let mut this =
            Self { maker, world, policies, address_of_a: String::new(), _folder: folder };
        this.call("0xAW:code:deploy", built("probe"));
        let mut settings = reads_all();
        settings["code"] = code("probe").into();
        let a = this.run("0xAW:code:instantiate:a", settings.to_string());
        let record: Value = serde_json::from_slice(&a.outcome.body).unwrap();
        this.address_of_a = record["address"].as_str().unwrap().to_owned();
        this.record(a);
        this.call("0xAW:code:instantiate:b", settings.to_string());
        this
    }

    fn run(&mut self, target: &str, body: impl Into<Vec<u8>>) -> Call {
        let origin = self.maker.origin(target).with_body(SALT, body.into());
        self.run_as(origin, target, self.maker.time)
    }

    /// Runs the body of `origin` at this target and time.
    fn run_as(&self, origin: Layer, target: &str, time: u64) -> Call {
        let request = Request::read(&Fqmn::parse(target).unwrap(), None, origin.data()).unwrap();
        let (node, message_id) = (self.maker.node().public(), origin.fixed(FieldIndex::MESSAGE_ID));
        let context = Context { node, caller: origin.actor, message_id: message_id.unwrap(), time };
        let outcome = cmtp_contract::run(self.world.clone(), &request, context, Allowance::AUDITOR);
        let (outcome, resolved, edition) = (outcome.unwrap(), Vec::new(), Some(EDITION));
        Call { origin, resolved, time, edition, outcome, names_changes: true, has_changes: true }
    }

    /// Returns the index of the call's first entry.
    fn record(&mut self, call: Call) -> u64 {
        let Call { origin, resolved, time, edition, outcome, names_changes, has_changes } = call;
        let (index, changes) = (self.maker.next_index(), outcome.changes.encode());
        self.world.apply(outcome.changes.written);
        let admit = (self.maker.layer(Step::ADMIT))
            .with_public(Field::digest(FieldIndex::POLICY_DIGEST, self.policies.digest()))
            .with_public(Field::bytes(FieldIndex::POLICIES, "0xA:** all"));
        let mut assemble = (self.maker.layer(Step::ASSEMBLE).with_status(Status::OK))
            .with_public(Field::digest(FieldIndex::CODE_DIGEST, outcome.code.unwrap()));
        for (name, value) in [
            (binding::CONTRACT_EDITION, edition.map(str::to_owned)),
            (binding::CONTRACT_TIME, Some(time.to_string())),
            (binding::CONTRACT_CHANGES, names_changes.then(|| Digest::of(&changes).to_string())),
            (binding::CONTRACT_STATE, outcome.state),
        ] {
            if let Some(value) = value {
                assemble = assemble.with_private(SALT, Field::new(name, value).unwrap());
            }
        }
        if !outcome.body.is_empty() {
            assemble = assemble.with_body(SALT, outcome.body);
        }
        let layers = [vec![admit], resolved, vec![assemble]].concat();
        self.maker.outcome(origin, layers, has_changes.then_some(&changes));
        index
    }

    fn call(&mut self, target: &str, body: impl Into<Vec<u8>>) -> u64 {
        let call = self.run(target, body);
        self.record(call)
    }

    /// The write that sets the counter of `a` to a million.
    fn million(&self) -> Changes {
        let row = (rows::storage(&self.address_of_a, b"n"), Some("1000000".into()));
        Changes { written: [row].into(), ..Changes::default() }
    }

    fn audit(self, flags: &str) -> Verdict {
        let archive = self.maker.finish();
        Verdict::of(&archive.folder, &archive.node.to_string(), flags)
    }
}

#[test]
fn an_honest_journal_is_executed_completely() {
    // [AUD-17]
    let mut operator = Operator::new();
    operator.world.put("0x001:open".to_owned(), "x".into());
    operator.call("0xAW:a", r#"{"do":[["copy","0x001:open"]]}"#);
    operator.call("0xAW:b", json!({ "do": [["send", "a", COUNT]] }).to_string());
    let audit = operator.audit("--execute --policies journal");
    audit.assert_sound();
    let counts = ["executed", "not-executed", "decisions-not-checked"].map(|it| audit.count(it));
    assert_eq!(counts, [5, 0, 0]);
}

#[test]
fn a_plain_audit_pairs_changes_and_calls() {
    // [AUD-15]
    let mut operator = Operator::new();
    let (index, changes) = (operator.maker.next_index(), operator.million());
    operator.maker.note(EntryType::CHANGES, &changes.encode());
    operator.audit("").assert_finds(&format!("{index} changes-without-call"), "");

    for (names_changes, has_changes, kind) in [
        (false, true, "changes-without-call"),
        (true, false, "call-without-changes"),
        (false, false, "call-without-changes"),
    ] {
        let mut operator = Operator::new();
        let call = operator.run("0xAW:a", COUNT);
        let index = operator.record(Call { names_changes, has_changes, ..call });
        operator.audit("").assert_finds(&format!("{index} {kind}"), "");
    }

    // A write to State does not account for changes to contracts.
    let mut operator = Operator::new();
    let (index, changes) = (operator.maker.next_index(), operator.million());
    let origin = operator.maker.origin("0xSW:0x001:a");
    let serve = operator.maker.layer(Step::SERVE).with_status(Status::OK);
    let layers = vec![operator.maker.layer(Step::ADMIT), serve];
    operator.maker.outcome(origin, layers, Some(&changes.encode()));
    operator.audit("").assert_finds(&format!("{index} changes-without-call"), "");
}

#[test]
fn a_row_that_the_call_did_not_write_is_found_once() {
    // [AUD-17]
    let mut operator = Operator::new();
    let mut call = operator.run("0xAW:b", COUNT);
    call.outcome.changes.written.extend(operator.million().written);
    let index = operator.record(call);
    operator.call("0xAW:a", COUNT);
    operator.audit("--execute").assert_finds(&format!("{index} other-execution"), "`1000000`");
}

#[test]
fn a_row_that_no_entry_wrote_is_found() {
    // [AUD-17]
    let mut operator = Operator::new();
    operator.world.apply(operator.million().written);
    let index = operator.call("0xAW:a", COUNT);
    operator.audit("--execute").assert_finds(&format!("{index} other-execution"), ":n as read");
}

#[test]
fn a_signed_call_that_is_applied_twice_is_found() {
    // [AUD-17]
    let mut operator = Operator::new();
    let call = operator.run("0xAW:a", COUNT);
    let origin = call.origin.clone();
    let first = operator.record(call) + 1;
    let index = operator.record(operator.run_as(origin, "0xAW:a", operator.maker.time));
    operator.audit("--execute").assert_finds(&format!("{index} repeated-call"), &first.to_string());
}

#[test]
fn a_signed_call_that_is_redirected_is_found() {
    // [CON-17]
    let mut operator = Operator::new();
    let origin = operator.maker.origin("0xAW:a").with_body(SALT, COUNT);
    let call = operator.run_as(origin, "0xAW:b", operator.maker.time);
    let resolve = operator.maker.layer(Step::RESOLVE);
    let resolved = vec![resolve.with_public(Field::bytes(FieldIndex::RESOLVED, "0xAW:b"))];
    let index = operator.record(Call { resolved, ..call });
    operator.audit("--execute").assert_finds(&format!("{index} other-execution"), "as read");
}

#[test]
fn a_clock_that_only_the_contract_sees_is_found() {
    // [CON-17]
    let mut operator = Operator::new();
    let origin = operator.maker.origin("0xAW:a").with_body(SALT, COUNT);
    let next_week = operator.maker.time + 7 * 86_400_000_000;
    let index = operator.record(operator.run_as(origin, "0xAW:a", next_week));
    operator.audit("--execute").assert_finds(&format!("{index} other-execution"), "block-time");
}

#[test]
fn a_signed_call_that_is_applied_after_its_time_is_found() {
    // [CON-17]
    let mut operator = Operator::new();
    let origin = operator.maker.origin("0xAW:a").with_body(SALT, COUNT);
    operator.maker.time += 60_000_000;
    let index = operator.record(operator.run_as(origin, "0xAW:a", operator.maker.time));
    operator.audit("--execute").assert_finds(&format!("{index} other-execution"), "not-after");
}

#[test]
fn a_call_of_an_unknown_or_earlier_edition_is_reported_as_not_executed() {
    // [AUD-16] [CON-19]
    for edition in [Some("9"), Some("2"), None] {
        let mut operator = Operator::new();
        let call = operator.run("0xAW:a", COUNT);
        let index = operator.record(Call { edition, ..call });
        operator.call("0xAW:a", COUNT);
        let audit = operator.audit("--execute");
        audit.assert_sound();
        assert_eq!(audit.unchecked(), [format!("{index} not-understood")]);
        assert_eq!((audit.count("executed"), audit.count("not-executed")), (4, 1));
    }
}

#[test]
fn policies_are_applied_to_the_method_and_to_the_keys_that_it_read() {
    // [POL-13]
    for (target, message, denied) in [
        ("0xAW:a", r#"{"all":[]}"#, "0xAW:a:all"),
        ("0xAW:ADDRESS", r#"{"all":[]}"#, "0xAW:a:all"),
        ("0xSW:a:all", r#"{"all":[]}"#, "0xAW:a:all"),
        ("0xAW:a", r#"{"do":[["state","0x001:shut"]]}"#, "0xS:0x001:shut"),
    ] {
        let mut operator = Operator::new();
        let index = operator.call(&target.replace("ADDRESS", &operator.address_of_a), message) + 1;
        operator
            .audit("--policies journal")
            .assert_finds(&format!("{index} denied-target"), denied);
    }
}
