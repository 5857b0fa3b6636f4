//! Contracts: WebAssembly modules that run on the node.

use bytes::Bytes;
use cmtp_client::contracts::{
    self, ContractAction, Deployment, DeploymentKind, Rule, Version, message_target,
};
use cmtp_codec::{Fqmn, Pattern};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::node::{Node, target};
use crate::response::Response;

/// The options of `cmtp contract deploy` and `upgrade`. Null selects the default.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    version: Option<Version>,
    message: Option<Box<RawValue>>,
    reads: Option<Vec<String>>,
    upgrade: Option<Rule>,
    rows: Option<u64>,
    bytes: Option<u64>,
    announce: Option<bool>,
}

/// Messages and settings are JSON. These fail like [`Node::call`].
impl Node {
    /// Sends a contract a message that may change its storage.
    pub async fn call_contract(&self, name: &str, message: &str) -> Result<Response, Error> {
        self.send_message(&target("0xAW", name)?, message).await
    }

    /// Queries a contract without changing it.
    pub async fn query_contract(&self, name: &str, message: &str) -> Result<Response, Error> {
        self.send_message(&target("0xA", name)?, message).await
    }

    /// Applies `action` to a contract, and returns its description.
    pub async fn manage_contract(
        &self,
        name: &str,
        action: ContractAction,
    ) -> Result<Value, Error> {
        self.send(target(action.verb(), name)?, |request| request).await?.json()
    }

    /// Returns the names of the node's contracts.
    pub async fn contracts(&self) -> Result<Vec<String>, Error> {
        let list = Fqmn::parse_target(contracts::LIST).map_err(Error::usage)?;
        let (mut all, mut page) = (Vec::new(), list.clone());
        loop {
            let names: Vec<String> = self.send(page, |request| request).await?.json()?;
            let Some(last) = names.last() else { return Ok(all) };
            page = list.extended(&[last]).map_err(Error::malformed)?;
            all.extend(names);
        }
    }

    /// Creates a contract, and returns its description. The settings are `version`, `message`,
    /// `reads`, `upgrade`, `rows` and `bytes`.
    pub async fn deploy(&self, name: &str, module: Bytes, settings: &str) -> Result<Value, Error> {
        let settings = Settings::parse(settings)?;
        let Settings { upgrade, rows, bytes, .. } = settings;
        let kind = DeploymentKind::New { upgrade: upgrade.unwrap_or_default(), rows, bytes };
        let version = settings.version.clone().unwrap_or(Version::new(1, 0, 0));
        self.install(name, module, settings.deployment(kind, version)?).await
    }

    /// Replaces a contract's code, and returns its description. The settings are `version`, which
    /// is required, `message`, `reads` and `announce`.
    pub async fn upgrade(&self, name: &str, module: Bytes, settings: &str) -> Result<Value, Error> {
        let settings = Settings::parse(settings)?;
        let kind = DeploymentKind::Upgrade {
            announce: settings.announce.unwrap_or_default(),
            no_reads: settings.reads.as_ref().is_some_and(Vec::is_empty),
        };
        let missing = || Error::usage("an upgrade needs a version, later than the current one");
        let version = settings.version.clone().ok_or_else(missing)?;
        self.install(name, module, settings.deployment(kind, version)?).await
    }

    async fn send_message(&self, contract: &Fqmn, message: &str) -> Result<Response, Error> {
        let target = message_target(contract, message).map_err(Error::usage)?;
        self.send(target, |request| request.body(message.to_owned())).await
    }

    async fn install(&self, name: &str, module: Bytes, how: Deployment) -> Result<Value, Error> {
        let (install, body) = (target(how.verb(), name)?, how.body(&module).map_err(Error::usage)?);
        let upload = Fqmn::parse_target(contracts::UPLOAD).map_err(Error::usage)?;
        self.send(upload, |request| request.body(module)).await?;
        self.send(install, |request| request.body(body)).await?.json()
    }
}

impl Settings {
    fn parse(json: &str) -> Result<Self, Error> {
        serde_json::from_str(json).map_err(|it| Error::usage(format!("invalid settings: {it}")))
    }

    fn deployment(self, kind: DeploymentKind, version: Version) -> Result<Deployment, Error> {
        let pattern = |text: &String| {
            Pattern::parse(text).map_err(|it| Error::usage(format!("invalid read {text:?}: {it}")))
        };
        let reads = self.reads.iter().flatten().map(pattern).collect::<Result<_, _>>()?;
        Ok(Deployment { kind, version, message: self.message, reads })
    }
}
