//! Queries: a caller's of a contract, and a contract's of others and of State.

use std::rc::Rc;

use cmtp_spec::{Opcode, Status, limits, prices};
use serde_json::{Value, json};

use crate::call::{self, Call};
use crate::contract::Contract;
use crate::host::{Access, Frame};
use crate::request::parse_target;
use crate::response::{Addressed, Binary, kind};
use crate::rows;
use crate::stop::Stop;

impl Call {
    pub(crate) fn query(
        self: &Rc<Self>,
        contract: Contract,
        message: &[u8],
        depth: u64,
    ) -> Result<Vec<u8>, Stop> {
        let frame = Frame::new(self, contract, Access::Read, depth)?;
        frame.enter("query", &[message]).map(|Binary(answer)| answer)
    }
}

impl Frame {
    /// The import `query_chain`.
    pub(crate) fn query_chain(&self, request: &[u8]) -> Result<String, Stop> {
        self.call.charge(prices::READ)?;
        let request = serde_json::from_slice(request).ok();
        let request = request.ok_or_else(|| Stop::failed("a query is JSON"))?;
        let result = match self.call.read_for(&self.contract.borrow(), || self.answer(&request)) {
            Ok(answer) => json!({ "ok": Binary(answer) }),
            Err(stop) if stop.is_catchable() => json!({ "error": stop.detail }),
            Err(stop) => return Err(stop),
        };
        Ok(json!({ "ok": result }).to_string())
    }

    fn answer(&self, request: &Value) -> Result<Vec<u8>, Stop> {
        if let Some(smart) = request.pointer("/wasm/smart") {
            let Addressed { contract_addr, msg: Binary(message), .. } = Addressed::read(smart)?;
            let contract = self.call.find(&contract_addr)?;
            self.call.admit(Opcode::A, &contract, &message)?;
            return self.call.query(contract, &message, self.depth + 1);
        }
        if let Some(raw) = request.pointer("/wasm/raw") {
            let Addressed { contract_addr, msg: Binary(key), .. } = Addressed::read(raw)?;
            return self.raw(&self.call.find(&contract_addr)?, &key);
        }
        match request.pointer("/custom/state/key").and_then(Value::as_str) {
            Some(key) => self.state(key),
            None => Err(Stop::not_offered(&format!("the query {}", kind(request)))),
        }
    }

    fn raw(&self, of: &Contract, key: &[u8]) -> Result<Vec<u8>, Stop> {
        // [CON-10] Storage MUST be read only by contracts of the same owner.
        if of.owner != self.contract.borrow().owner {
            let detail = format!("the storage of {} is for its owner's contracts", of.name);
            return Err(Stop::new(Status::FORBIDDEN, detail));
        }
        let value = self.call.rows.borrow_mut().get(&rows::storage(&of.address, key))?;
        Ok(value.unwrap_or_default().into())
    }

    fn state(&self, key: &str) -> Result<Vec<u8>, Stop> {
        let target = parse_target(&format!("{}:{key}", Opcode::S))?;
        // Checked on every read: another contract may have put the value in the cache.
        self.call.check_declared(&target)?;
        let mut read = self.call.state.borrow_mut();
        if !read.contains_key(key) {
            self.call.world.admit(&target)?;
            let value = self.call.world.state(key)?.map(|it| String::from_utf8(it.into()));
            let binary = |_where| Stop::not_offered("values of State that are no text");
            read.insert(key.to_owned(), value.transpose().map_err(binary)?);
            Stop::within(call::json(&*read).len(), limits::FIELD_VALUE_MAX, "bytes of State")?;
        }
        Ok(json!({ "value": read.get(key) }).to_string().into())
    }
}
