//! Tests that the shortcuts change no decision, and that they save work.

use cedar_policy::{Policy, PolicyId, PolicySet};
use cmtp_codec::{Digest, Fqmn};

use super::*;
use crate::question::GrantedBy;

/// A sequence of choices that depends only on its seed.
struct Dice(Digest);

impl Dice {
    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        self.0 = Digest::of(&self.0.0);
        choices[usize::from(self.0.0[0]) % choices.len()]
    }

    fn policy(&mut self) -> String {
        let effect = self.pick(&["permit", "permit", "permit", "forbid"]);
        let principal = self.pick(&[
            "",
            "is Persona",
            r#"== Persona::"c/a""#,
            r#"== Persona::"c/b""#,
            r#"in Persona::"c/a""#,
            r#"in Group::"c/a""#,
            r#"in Group::"""#,
            r#"is Persona in Group::"g""#,
        ]);
        let action = self.pick(&["", r#"== Action::"read""#, r#"in [Action::"write"]"#]);
        let resource = self.pick(&[
            "",
            "is Fqmn",
            r#"in Fqmn::"0xS""#,
            r#"in Fqmn::"0xS:a""#,
            r#"== Fqmn::"0xS:a""#,
            r#"in Fqmn::"0xSW:a""#,
            r#"in Fqmn::"0xS:a:b""#,
            r#"is Fqmn in Fqmn::"0xS:b""#,
        ]);
        let condition = self.pick(&[
            "",
            "",
            "",
            r#"when { resource in Fqmn::"0xS:a:b" }"#,
            r#"unless { principal in Group::"g" }"#,
            r#"when { principal.hasTag("; \" //") || principal == Persona::"c/b" }"#,
            "when { 9223372036854775807 + 1 == 0 }",
        ]);
        format!(
            "{effect} (principal {principal}, action {action}, resource {resource}) {condition};"
        )
    }
}

fn evaluator(text: &str) -> Evaluator {
    reusing(text, &[]).unwrap()
}

fn reusing(text: &str, earlier: &[&Evaluator]) -> Result<Evaluator, String> {
    let mut files = PolicyFiles::default();
    files.insert("a.cedar", text.to_owned()).unwrap();
    Evaluator::of(&files, earlier).map(Option::unwrap).map_err(|error| error.to_string())
}

fn customers(count: usize) -> String {
    let permit = |it| {
        format!(
            "permit (principal == Persona::\"c/{it}\", action, resource in Fqmn::\"0xS:c:{it}\");\n"
        )
    };
    (0..count).map(permit).collect()
}

/// Compares the decisions of `evaluator` with those of one Cedar set that has all policies in `text`.
fn assert_decides_like_cedar(evaluator: &Evaluator, text: &str) {
    let parsed = PolicySet::from_str(text).unwrap();
    let rename =
        |it: &Policy| it.new_id(PolicyId::new(it.id().to_string().replace("policy", "a#")));
    let all = PolicySet::from_policies(parsed.policies().map(rename)).unwrap();
    let inner = &evaluator.inner;
    for (principal, groups) in [("c/a", &[][..]), ("c/b", &["c/a"]), ("c/a", &["c/a", "g"])] {
        let groups = groups.iter().map(|it| (*it).to_owned()).collect();
        let subject = &Subject { groups, ..Subject::default() };
        for target in ["0xS:a", "0xSW:a:b", "0xS:a:b:c", "0xS:ab", "0xSW:b", "0xE:a"] {
            let target = &Fqmn::parse(target).unwrap();
            let persona = inner.persona(principal, subject).unwrap();
            let resource = inner.resource(&PolicyName::of(target)).unwrap();
            let action = inner.actions[Action::of(target).name()].clone();
            let request =
                Request::new(persona.uid(), action, resource.uid(), Context::empty(), None);
            let entities = Entities::from_entities([persona, resource], None).unwrap();
            let response = inner.authorizer.is_authorized(&request.unwrap(), &all, &entities);
            let input = Input { principal, subject, granted: GrantedBy::Session, target };
            assert_eq!(
                evaluator.decide(&input),
                inner.decision(&response),
                "{principal} {subject:?} {target:?}\n{text}"
            );
        }
    }
}

#[test]
fn the_index_changes_no_decision() {
    // [POL-1] [POL-3] [POL-8]
    for seed in 0..60_u8 {
        let mut dice = Dice(Digest::of(&[seed]));
        let text: String = (0..seed % 12).map(|_| dice.policy()).collect();
        assert_decides_like_cedar(&evaluator(&text), &text);
    }
}

#[test]
fn other_customers_cost_no_evaluation() {
    let evaluator = evaluator(&customers(100));
    let subject = &Subject::default();
    for (target, expected) in [("0xS:c:7:orders", 1), ("0xS:c:8:orders", 0)] {
        let target = &Fqmn::parse(target).unwrap();
        let input = Input { principal: "c/7", subject, granted: GrantedBy::Session, target };
        let subsets = evaluator.inner.applicable(&input);
        assert_eq!(subsets.iter().map(|it| it.positions.len()).sum::<usize>(), expected);
    }
    assert_eq!(evaluator.resources_for("c/7", subject), BTreeSet::from(["0xS:c:7"]));
}

#[test]
fn an_edited_set_equals_one_that_is_parsed_whole() {
    // [POL-4] [POL-6] [POL-15]
    let mut dice = Dice(Digest::of(b"edits"));
    let mut parts: Vec<String> = (0..6).map(|_| dice.policy()).collect();
    let mut active = evaluator(&parts.concat());
    for step in 0..120 {
        let policy = dice.policy();
        let new = dice.pick(&[
            "P",
            "\nP\n",
            "// ; \" \rP",
            "// P\n",
            "\u{a0}P\u{2003}",
            "@note(\"é // ;\") // ;\nP",
            "\n\npermit (principal, action, resource)\n",
            "\n\npermit (principal, action, resource) when { context.a };",
            "\n;",
        ]);
        let mut edited = parts.clone();
        edited.insert(step % (parts.len() + 1), new.replace('P', &policy));
        if edited.len() > 8 {
            edited.remove(step % 5);
        }
        let text = edited.concat();
        let reused = reusing(&text, &[&active]);
        let whole = reusing(&text, &[]);
        // Cedar reports the error for any one of the actions.
        let [reused_error, whole_error] = [&reused, &whole]
            .map(|it| it.as_ref().err().and_then(|error| error.split("Action::").next()));
        assert_eq!(reused_error, whole_error, "{text}");
        if let (Ok(reused), Ok(whole)) = (reused, whole) {
            assert_eq!(format!("{:?}", reused.misspelled()), format!("{:?}", whole.misspelled()));
            assert_decides_like_cedar(&reused, &text);
            parts = edited;
            active = reused;
        } else {
            assert!(PolicySet::from_str(&text).is_err() || text.contains("context.a"), "{text}");
        }
    }
}

#[test]
fn a_reload_parses_only_new_policies() {
    let before = evaluator(&customers(100));
    let after = reusing(customers(101).split_once('\n').unwrap().1, &[&before]).unwrap();
    let old = &before.inner.set.policies;
    let is_old = |new: &Arc<Statement>| old.iter().any(|(_, old)| Arc::ptr_eq(old, new));
    let parsed = after.inner.set.policies.iter().filter(|(_, it)| !is_old(it));
    assert_eq!(Vec::from_iter(parsed.map(|(id, _)| id.as_str())), ["a#99"]);
}
