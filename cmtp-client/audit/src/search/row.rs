//! A request as JSON, and as cells of CSV.

use cmtp_view::value;
use serde_json::{Value, json};

use crate::search::request::{Direction, Request};

impl Request {
    /// Returns the values of [`COLUMNS`].
    pub fn values(&self) -> [Value; COLUMNS.len()] {
        let known = |status: u16| Some(status).filter(|status| *status != 0);
        [
            json!(self.index),
            json!(self.begin),
            json!(value::time(self.time)),
            json!(known(self.entry.status.0)),
            json!(self.outcome()),
            json!(self.method()),
            json!(self.entry.opcode.name()),
            json!(self.target),
            json!(self.resolved().last()),
            json!(self.path()),
            json!(self.caller().map(|did| did.to_string())),
            json!(self.name),
            json!(self.user()),
            json!(self.direction.map(Direction::as_str)),
            json!(self.peer.map(|did| did.to_string())),
            json!(self.peer_name),
            json!(self.content.as_str()),
            json!(value::message_id(self.entry.message_id)),
            json!(known(self.response_status().0)),
        ]
    }

    /// Returns an object with the members [`COLUMNS`].
    pub fn json(&self) -> Value {
        Value::Object(COLUMNS.into_iter().map(str::to_owned).zip(self.values()).collect())
    }
}

/// The members of a request in JSON, and its columns in CSV.
pub const COLUMNS: [&str; 19] = [
    "index",
    "begin",
    "time",
    "status",
    "outcome",
    "method",
    "opcode",
    "target",
    "resolved",
    "path",
    "caller",
    "name",
    "user",
    "direction",
    "peer",
    "peer_name",
    "content",
    "message_id",
    "response_status",
];
