//! Property test: an honest node passes the audit, whichever requests it accepts.
//!
//! `CMTP_SEED` selects the requests.

use std::collections::BTreeMap;
use std::fs;

use cmtp_client::Request;
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::{CONTRACT_PRIORITY, Node, Verdict};
use futures::future::join_all;
use serde_json::json;

use super::scene::{ALL, Person, code, reads_all};

/// Makes requests, many of them odd or invalid. The same seed gives the same requests.
struct Generator {
    state: Digest,
    /// DIDs that can own a name.
    owners: [String; 2],
    address: String,
}

/// A request before it is encoded.
#[derive(Default)]
struct Draft {
    target: String,
    fields: Vec<Field>,
    body: Option<String>,
}

/// Each round sends one request of each kind.
const ROUNDS: u64 = 60;
const KINDS: [&str; 8] = ["put", "batch", "name", "event", "group", "call", "query", "manage"];
const KEYS: [&str; 6] = ["a", "b", "c:d", "é", "%20", "shut"];

#[tokio::test]
async fn any_accepted_requests_pass_the_audit() {
    // [AUD-14] [AUD-17] [POL-13]
    let seed: u64 = std::env::var("CMTP_SEED").map_or(1, |it| it.parse().unwrap());
    println!("seed {seed}");
    let routes = ["0xS", "0xSW"]
        .map(|it| format!("[[route]]\ntarget = \"{it}:probe:*\"\nto = \"local:assembly\"\n"));
    // Use the interpreter, because the compiler waits for an idle core.
    let wrapper = [&CONTRACT_PRIORITY[..], &["env", "CMTPD_INTERPRET=true"]].concat();
    let node = Node::start_wrapped(&routes.concat(), &wrapper);
    let grant = format!("{ALL} --read 0xE:** --write 0xE:**");
    let people = [Person::new(&node, &grant).await, Person::new(&node, &grant).await];
    let address = people[0].install("probe", "probe", reads_all()).await;
    let owners = people.each_ref().map(|it| it.did.clone());
    let mut generator = Generator { state: Digest::of(&seed.to_be_bytes()), owners, address };
    let mut accepted = BTreeMap::<&str, u64>::new();
    for round in 0..ROUNDS {
        if round % 12 == 0 {
            // The node loads these while requests are in flight.
            let resource = generator.pick(&["0xS:0x001:shut", "0xA:probe:all", "0xS:0x001:c"]);
            let text = format!("forbid (principal, action, resource in Fqmn::\"{resource}\");");
            fs::write(node.data().join("policies/random.cedar"), text).unwrap();
        }
        let calls = KINDS.map(|kind| {
            let (request, person) = (generator.request(kind), &people[generator.below(2)]);
            async move { (kind, person.connection.call(request).await.unwrap().is_success()) }
        });
        for (kind, is_success) in join_all(calls).await {
            *accepted.entry(kind).or_default() += u64::from(is_success);
        }
    }
    println!("accepted, of {ROUNDS} each: {accepted:?}");
    assert!(accepted.values().all(|count| (1..ROUNDS).contains(count)));

    let audit = Verdict::of(node.data(), &node.did, "--decide --policies journal --execute");
    audit.assert_sound();
    let unchecked = audit.unchecked();
    assert!(unchecked.iter().all(|it| it.ends_with(" group")), "{unchecked:?}");
    assert_eq!(unchecked.len() as u64, accepted["group"]);
    assert_eq!(audit.count("executed"), 2 + accepted["call"] + accepted["manage"]);
}

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.state = Digest::of(&self.state.0);
        usize::from(self.state.0[0]) % bound
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    /// Returns none, one or two fields with this name.
    fn fields(&mut self, name: &str, values: &[&str]) -> Vec<Field> {
        let count = self.below(5).saturating_sub(2);
        (0..count).map(|_| field(name, self.pick(values))).collect()
    }

    fn request(&mut self, kind: &str) -> Request {
        let Draft { target, fields, body } = match kind {
            "put" => self.put(),
            "batch" => self.batch(),
            "name" => self.name(),
            "event" => self.event(),
            "group" => self.group(),
            "call" => self.call("W"),
            "query" => self.call(""),
            _ => self.manage(),
        };
        let request = Request::new(Fqmn::parse(&target).unwrap());
        body.into_iter().fold(fields.into_iter().fold(request, Request::field), Request::body)
    }

    fn put(&mut self) -> Draft {
        let mut fields = self.fields("ttl", &["1", "+1", "007", "0", "18446744073709551615", "x"]);
        if self.below(3) == 0 {
            fields.push(Field::number(FieldIndex::IF_STATE_VERSION, self.below(3) as u64));
        }
        let body = (self.below(4) > 0).then(|| self.pick(&["", "x", "[]"]).to_owned());
        Draft { target: format!("0xSW:0x001:{}", self.pick(&KEYS)), fields, body }
    }

    fn batch(&mut self) -> Draft {
        let items: Vec<_> = (0..=self.below(2))
            .map(|_| {
                let item = self.pick(&[
                    r#"{"key":"KEY","value":"x"}"#,
                    r#" { "value" : "" , "k\u0065y" : "KEY" } "#,
                    r#"{"key":"KEY","base64":"eA==","value":null,"delete":false,"ttl":null}"#,
                    r#"{"key":"KEY","value":"x","ttl":1,"content_type":"a/b"}"#,
                    r#"{"key":"KEY","value":"x","ttl":18446744073709551615}"#,
                    r#"{"key":"KEY","value":"x","if_state_version":0}"#,
                    r#"{"key":"KEY","delete":true,"value":null}"#,
                    r#"{"key":"KEY","value":"x","ttl":1.0}"#,
                    r#"{"key":"KEY","key":"b","value":"x"}"#,
                    r#"["KEY","x",null,false,null,null,null]"#,
                    r#"["KEY",null,null,true,null,null,null]"#,
                ]);
                item.replace("KEY", self.pick(&KEYS))
            })
            .collect();
        let mut fields = vec![field("verb", "batch")];
        fields.extend(self.fields("verb", &["batch", "list"]));
        let target = self.pick(&["0xSW:0x001", "0xSW:0x001", "0xSW:0x001:c"]).to_owned();
        Draft { target, fields, body: Some(format!("[{}]", items.join(","))) }
    }

    fn name(&mut self) -> Draft {
        let request = self.pick(&[
            "register:NAME:0xS:echo",
            "register:NAME:0xS:0x001:é:%20",
            r#"register:NAME:0xA:probe:["x"]"#,
            "renew:NAME",
            "release:NAME",
            "transfer:NAME:KEY",
            "transfer:NAME:did:key:KEY",
            "transfer:NAME:did:key:did:key:KEY",
        ]);
        let owner = self.below(2);
        let request = request.replace("KEY", &self.owners[owner]["did:key:".len()..]);
        let name = self.pick(&["a.mcom", "a.mcom", "b.mcom", "A.mcom"]);
        Draft { target: format!("0xRW:{}", request.replace("NAME", name)), ..Draft::default() }
    }

    fn event(&mut self) -> Draft {
        let channel = self.pick(&["news", "news", "news:g", "é", "0xS:0x001", r#"news:["x"]"#]);
        let body = (self.below(3) > 0).then(|| "x".to_owned());
        Draft { target: format!("0xEW:{channel}"), fields: self.fields("key", &["k", ""]), body }
    }

    fn group(&mut self) -> Draft {
        let fields = vec![
            field("verb", self.pick(&["ack", "nack", "bury", "seek", "batch"])),
            field("events", self.pick(&["1", "1-3", "2,4", "999"])),
            field("to", "1"),
            field("reason", "x"),
        ];
        Draft { target: "0xEW:news:g".to_owned(), fields, body: None }
    }

    /// `form` is `W` for a write and empty for a query.
    fn call(&mut self, form: &str) -> Draft {
        let target = self.pick(&["0xA#:probe", "0xA#:ADDRESS", "0xA#:^1:probe", "0xS#:probe:do"]);
        let target = target.replace('#', form).replace("ADDRESS", &self.address);
        let inner =
            self.pick(&[r#"{"do":[["get","n"]]}"#, r#"{"all":[]}"#, r#"{"do":[],"all":[]}"#]);
        let steps = [
            json!(["count", "n"]),
            json!(["del", "n"]),
            json!(["scan", "", "", 2]),
            json!(["emit", "k", "v"]),
            json!(["state", format!("0x001:{}", self.pick(&KEYS))]),
            json!(["query", "probe", inner]),
            json!(["send", "probe", inner]),
        ];
        let step = steps[self.below(steps.len())].to_string();
        let message = self.pick(&[
            r#"{"do":[STEP]}"#,
            r#" {"\u0064o":[STEP]} "#,
            r#"{"all":[STEP]}"#,
            r#"{"all":[STEP],"do":[]}"#,
            r#"{"":[STEP]}"#,
            "[[STEP]]",
        ]);
        Draft { target, fields: Vec::new(), body: Some(message.replace("STEP", &step)) }
    }

    fn manage(&mut self) -> Draft {
        let verb = self.pick(&["instantiate", "upgrade", "announce", "pause", "resume"]);
        let body = self.pick(&[
            r#"{"code":"CODE","version":"VERSION"}"#,
            r#"{"code":"CODE","version":"VERSION","message":{"do":[],"x":1},"reads":null}"#,
            r#"{"code":"CODE","version":"VERSION","reads":["0xS:0x001:a","0xA:probe:do"]}"#,
            r#"["CODE","VERSION",null]"#,
            r#"["CODE","VERSION",null,null,null,null]"#,
        ]);
        let body = body.replace("CODE", &code("probe"));
        let body = body.replace("VERSION", &format!("1.{}.0", self.below(256)));
        let target = format!("0xAW:code:{verb}:c{}", self.below(3));
        match self.below(3) {
            0 => Draft { target: format!("{target}:[{body}]"), ..Draft::default() },
            _ => Draft { target, fields: Vec::new(), body: Some(body) },
        }
    }
}

fn field(name: &str, value: &str) -> Field {
    Field::new(name, value.to_owned()).unwrap()
}
