//! A node whose policies change while it runs.

use std::cell::Cell;
use std::fs;

use cmtp_client::{Answer, Connection, Lines, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::{Node, until};
use serde_json::Value;

pub(super) struct Scene {
    pub(super) node: Node,
    /// Has every scope.
    pub(super) owner: Connection,
    _caller: Caller,
    changes: Cell<u32>,
}

pub(super) const ALL: &str =
    "--read 0xS:** --read 0xE:** --read 0xR:** --write 0xS:** --write 0xE:** --write 0xR:**";

impl Scene {
    pub(super) async fn new(config: &str) -> Self {
        let node = Node::start(config);
        let caller = Caller::allowed(&node, &words(ALL));
        Self { owner: caller.connect().await, node, _caller: caller, changes: Cell::new(0) }
    }

    pub(super) async fn connect(&self, grant: &str) -> (Caller, Connection) {
        let caller = Caller::allowed(&self.node, &words(grant));
        let connection = caller.connect().await;
        (caller, connection)
    }

    /// Replaces the test's policies, and waits until they are in force.
    pub(super) async fn set_policies(&self, policies: &str) {
        let probe = format!("0xS:0x999:probe{}", self.changes.replace(self.changes.get() + 1));
        let text =
            format!("{policies}\nforbid (principal, action, resource == Fqmn::\"{probe}\");");
        let draft = self.node.data().join("policies.new");
        fs::write(&draft, text).unwrap();
        fs::rename(draft, self.node.data().join("policies/test.cedar")).unwrap();
        let is_denied = async || call(&self.owner, &probe, &[]).await.status() == Status::FORBIDDEN;
        until("the policies are in force", is_denied).await;
    }

    pub(super) async fn write(&self, target: &str, fields: &[(&str, &str)], body: &str) {
        let answer = self.owner.call(request(target, fields).body(body.to_owned())).await.unwrap();
        assert!(answer.is_success(), "{target}: {:?}", answer.detail());
    }

    pub(super) async fn register(&self, name: &str, target: &str) {
        let answer = call(&self.owner, &format!("0xRW:register:{name}:{target}"), &[]).await;
        assert!(answer.is_success(), "{name}: {:?}", answer.detail());
    }
}

pub(super) fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

/// A policy that denies one caller a target and all below it.
pub(super) fn forbid(caller: &Caller, target: &str) -> String {
    let did = caller.did();
    format!("forbid (principal == Persona::\"{did}\", action, resource in Fqmn::\"{target}\");")
}

pub(super) fn request(target: &str, fields: &[(&str, &str)]) -> Request {
    let fields = fields.iter().map(|(name, value)| Field::new(name, value.to_string()).unwrap());
    fields.fold(Request::new(Fqmn::parse(target).unwrap()), Request::field)
}

pub(super) async fn call(caller: &Connection, target: &str, fields: &[(&str, &str)]) -> Answer {
    caller.call(request(target, fields)).await.unwrap()
}

pub(super) async fn follow(caller: &Connection, target: &str, fields: &[(&str, &str)]) -> Lines {
    Lines::new(caller.open(request(target, fields)).await.unwrap())
}

pub(super) async fn next(lines: &mut Lines) -> Option<Value> {
    lines.next().await.unwrap().map(|line| serde_json::from_slice(&line).unwrap())
}

pub(super) fn json(answer: &Answer) -> Value {
    assert!(answer.is_success(), "{:?}", answer.detail());
    serde_json::from_slice(&answer.body().unwrap()).unwrap()
}
