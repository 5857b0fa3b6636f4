//! Contract management under `0xA:code` and `0xAW:code`: deploy, instantiate, upgrade and pause.

use std::rc::Rc;

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::object::Object;
use cmtp_spec::{Status, limits};
use semver::Version;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use serde_json::value::RawValue;
use wasmparser::{Parser, Payload};

use crate::call::{self, Call};
use crate::contract::{Announcement, Code, Contract, Rule, Size, address, is_address};
use crate::edition::Edition;
use crate::engine::Host;
use crate::message::check_message;
use crate::reads::Reads;
use crate::request::{CODE, Request, Verb, parse_target};
use crate::response::info;
use crate::stop::Stop;
use crate::world::Direction;
use crate::{rows, rules};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Instantiate {
    code: Code,
    version: Option<Version>,
    message: Option<Box<RawValue>>,
    upgrade: Option<Rule>,
    rows: Option<u64>,
    bytes: Option<u64>,
    // Last and with a default, so that the arrays of the first edition still parse.
    #[serde(default)]
    reads: Option<Reads>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Upgrade {
    code: Code,
    version: Version,
    message: Option<Box<RawValue>>,
    #[serde(default)]
    reads: Option<Reads>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Forget {
    address: String,
}

impl Call {
    /// Handles a management request. Returns the code that it concerns, and the response body.
    pub(crate) fn manage(
        self: &Rc<Self>,
        requested: &Request,
    ) -> Result<(Option<Code>, Bytes), Stop> {
        let Request { verb, contract: name, body, .. } = requested;
        // [CON-2] An address MUST be rejected, so that policies need to match only one spelling.
        if is_address(name) {
            return Err(Stop::failed("under code a contract goes by its name, not its address"));
        }
        match verb {
            Verb::Deploy => return self.deploy(body),
            Verb::List => return Ok((None, self.list(name)?)),
            Verb::Instantiate => self.instantiate(name, self.settings(body)?)?,
            Verb::Announce => self.announce(self.find_owned(name)?, self.settings(body)?)?,
            Verb::Upgrade => self.upgrade(self.find_owned(name)?, self.settings(body)?)?,
            Verb::Pause => {
                self.save_record(&Contract { paused: true, ..self.find_owned(name)? })?
            }
            Verb::Resume => {
                self.save_record(&Contract { paused: false, ..self.find_owned(name)? })?
            }
            Verb::Forget => self.forget(self.find(name)?, &self.settings(body)?)?,
            Verb::Info | Verb::Execute | Verb::Query => {}
        }
        let contract = self.find(name)?;
        Ok((Some(contract.code), call::json(&contract).into()))
    }

    fn settings<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, Stop> {
        check_message(body)?;
        let settings = match self.edition {
            Edition::First => serde_json::from_slice(body),
            // [CON-2] Settings that are not an object MUST be rejected.
            _ => serde_json::from_slice(body).map(|Object(settings)| settings),
        };
        settings.map_err(|error| Stop::failed(error.to_string()))
    }

    /// Returns the declaration to store, after checking it for the owner. Without one, a contract
    /// reads nothing.
    fn declare(&self, reads: Option<Reads>) -> Result<Option<Reads>, Stop> {
        self.admit_declaration(reads.as_ref())?;
        Ok(reads.or_else(|| (self.edition != Edition::First).then(Reads::default)))
    }

    fn deploy(self: &Rc<Self>, module: &Bytes) -> Result<(Option<Code>, Bytes), Stop> {
        rules::check_under(self.edition, module)
            .map_err(|it| Stop::new(Status::CODE_REFUSED, it.to_string()))?;
        let code = Code(Digest::of(module));
        self.rows.borrow_mut().set(rows::code(&code.0), Some(module.clone()))?;
        // [CON-5] Code that can't start MUST be rejected.
        if let Err(stop) = self.program(code)?.start(Host::new(self, None)) {
            let detail = format!("it does not start: {}", stop.detail);
            return Err(Stop::new(Status::CODE_REFUSED, detail));
        }
        Ok((Some(code), json!({ "code": code }).to_string().into()))
    }

    fn instantiate(self: &Rc<Self>, name: &str, requested: Instantiate) -> Result<(), Stop> {
        let is_letter = |it: u8| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
        if name == CODE || name.len() > NAME_MAX || !name.bytes().all(is_letter) {
            let detail = format!("a name has up to {NAME_MAX} of a-z 0-9 - _ . and is not {CODE}");
            return Err(Stop::failed(detail));
        }
        if self.rows.borrow_mut().get(&rows::name(name))?.is_some() {
            let detail = format!("there is a contract {name}; upgrade it, or take another name");
            return Err(Stop::new(Status::VERSION_CONFLICT, detail));
        }
        let quota = Size {
            rows: requested.rows.unwrap_or(limits::CONTRACT_ROWS),
            bytes: requested.bytes.unwrap_or(limits::CONTRACT_BYTES),
        };
        let (rows, bytes) = (limits::CONTRACT_ROWS_MAX, limits::CONTRACT_BYTES_MAX);
        if quota.rows > rows || quota.bytes > bytes {
            return Err(Stop::failed(format!("a quota is {rows} rows and {bytes} bytes at most")));
        }
        // The program cache may have code whose deployment never became durable.
        self.module(requested.code)?;
        let owner = self.context.caller;
        let contract = Contract {
            name: name.to_owned(),
            address: address(requested.code, &owner, &self.context.message_id),
            owner: owner.to_string(),
            code: requested.code,
            version: requested.version.unwrap_or(Version::new(1, 0, 0)),
            upgrade: requested.upgrade.unwrap_or_default(),
            announced: None,
            paused: false,
            quota,
            used: Size::default(),
            time: 0,
            reads: self.declare(requested.reads)?,
        };
        if self.rows.borrow_mut().get(&rows::record(&contract.address))?.is_some() {
            return Err(Stop::new(Status::ID_REUSED, "this id has made a contract before"));
        }
        self.rows.borrow_mut().set(rows::name(name), Some(contract.address.clone().into()))?;
        self.save_record(&contract)?;
        let (info, message) = (info(&contract.owner), requested.message.as_deref());
        let arguments = [info.as_bytes(), message.map_or("{}", RawValue::get).as_bytes()];
        self.respond(contract, "instantiate", &arguments, 0).map(drop)
    }

    /// [CON-11] Looks up a contract for modification. The caller must own it, and it must not be
    /// immutable.
    fn find_owned(&self, name: &str) -> Result<Contract, Stop> {
        let contract = self.find(name)?;
        if contract.upgrade == Rule::Immutable {
            return Err(Stop::new(Status::FORBIDDEN, format!("{name} is immutable")));
        }
        if contract.owner != self.context.caller.to_string() {
            let detail = format!("{name} belongs to {}", contract.owner);
            return Err(Stop::new(Status::FORBIDDEN, detail));
        }
        Ok(contract)
    }

    /// Validates an upgrade and builds its announcement as of now.
    fn plan(&self, contract: &Contract, requested: Upgrade) -> Result<Announcement, Stop> {
        let Upgrade { code, version, message, reads } = requested;
        if version.cmp_precedence(&contract.version).is_le() {
            let detail = format!("{} is at {}; name a later one", contract.name, contract.version);
            return Err(Stop::new(Status::VERSION_CONFLICT, detail));
        }
        let module = self.module(code)?;
        // [CON-18] An empty declaration would silently break such a contract, and a fix may take
        // days.
        let is_undeclared = reads.is_none() && contract.is_first_edition();
        if is_undeclared && self.edition != Edition::First && can_read(&module) {
            let name = &contract.name;
            return Err(Stop::failed(format!(
                "{name} has not declared its reads yet; pass --reads PATTERN, or --no-reads if it reads nothing"
            )));
        }
        // [CON-20] A message that `migrate` would never see MUST be rejected.
        if message.as_deref().is_some_and(|message| !is_empty_object(message))
            && let Some(version) = self.migration(contract.code, code)?.unchanged_version()
        {
            return Err(Stop::failed(format!(
                "the migrate version stays {version}, so migrate does not run; remove the message, or raise migrate_version"
            )));
        }
        let days = if let Rule::OwnerAfter(days) = contract.upgrade { days } else { 0 };
        let not_before = self.time.get().saturating_add(u64::from(days) * 24 * HOUR);
        let reads = self.declare(reads.or_else(|| contract.reads.clone()))?;
        let message = message.map(|it| it.to_string());
        Ok(Announcement { code, version, message, not_before, reads })
    }

    fn announce(&self, contract: Contract, requested: Upgrade) -> Result<(), Stop> {
        let plan = self.plan(&contract, requested)?;
        // The announcement is part of the record, which every call reads and writes.
        Stop::within(call::json(&plan).len(), limits::FIELD_VALUE_MAX, "bytes to announce")?;
        self.save_record(&Contract { announced: Some(plan), ..contract })
    }

    fn upgrade(self: &Rc<Self>, contract: Contract, requested: Upgrade) -> Result<(), Stop> {
        let Announcement { code, version, message, reads, .. } = self.plan(&contract, requested)?;
        if let Rule::OwnerAfter(days) = contract.upgrade {
            let announced = contract.announced.as_ref();
            let same = announced
                .filter(|it| (it.code, &it.version, &it.message) == (code, &version, &message))
                // An announcement without a declaration allowed any reads.
                .filter(|it| it.reads.is_none() || it.reads == reads);
            let early = match same.map(|it| it.not_before.saturating_sub(self.time.get())) {
                Some(0) => None,
                Some(left) => Some(format!("it is due in {} hours", left.div_ceil(HOUR))),
                None => Some(format!(
                    "announce this code, version, message and reads {days} days before"
                )),
            };
            if let Some(detail) = early {
                return Err(Stop::new(Status::VERSION_CONFLICT, detail));
            }
        }
        let migration = self.migration(contract.code, code)?;
        let contract = Contract { code, version, announced: None, reads, ..contract };
        self.save_record(&contract)?;
        if migration.unchanged_version().is_some() {
            return Ok(());
        }
        if message.is_none() && !self.program(code)?.exports("migrate") {
            return Ok(());
        }
        let info = migration.info(&contract.owner);
        let arguments = [message.as_deref().unwrap_or("{}").as_bytes(), info.as_bytes()];
        self.respond(contract, "migrate", &arguments, 0).map(drop)
    }

    /// [CON-16] Tells a contract to remove a user's rows. Only the node's operator may do this.
    fn forget(self: &Rc<Self>, contract: Contract, requested: &Forget) -> Result<(), Stop> {
        if self.context.caller != self.context.node {
            let detail = "only the operator of this node erases: cmtpd erase";
            return Err(Stop::new(Status::FORBIDDEN, detail));
        }
        let message = json!({ "forget": { "address": requested.address } }).to_string();
        self.respond(contract, "sudo", &[message.as_bytes()], 0).map(drop)
    }

    /// Lists one page of the names after `after`, omitting contracts whose info the caller may not
    /// read.
    fn list(&self, after: &str) -> Result<Bytes, Stop> {
        let (mut keys, mut names) = (rows::names(), Vec::new());
        Direction::Ascending.pass(&mut keys, &rows::name(after));
        while names.len() < PAGE
            && let Some((key, _)) = self.rows.borrow_mut().next(&mut keys, Direction::Ascending)?
        {
            let name = String::from_utf8_lossy(&key[1..]).into_owned();
            let info = parse_target(&format!("0xA:{CODE}:info:{name}"));
            names.extend(info.and_then(|it| self.world.admit(&it)).ok().map(|()| name));
        }
        Ok(call::json(&names).into())
    }
}

/// Whether a valid module imports `query_chain` or exports `reply`, through which a contract reads.
fn can_read(module: &[u8]) -> bool {
    Parser::new(0).parse_all(module).flatten().any(|payload| match payload {
        Payload::ImportSection(all) => all.into_iter().flatten().any(|it| it.name == "query_chain"),
        Payload::ExportSection(all) => all.into_iter().flatten().any(|it| it.name == "reply"),
        _ => false,
    })
}

fn is_empty_object(json: &RawValue) -> bool {
    json.get().bytes().filter(|byte| !byte.is_ascii_whitespace()).eq(*b"{}")
}

/// Maximum length of a name, in bytes.
const NAME_MAX: usize = 64;
/// Maximum number of names in one response.
const PAGE: usize = 1000;
/// Microseconds.
const HOUR: u64 = 3_600_000_000;
