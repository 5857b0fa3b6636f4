//! The resource of `cmtpd policy allow`: a target, and all targets below it.

use anyhow::ensure;
use cmtp_client::{PeerRef, text};
use cmtp_codec::http::{ApiName, ApiPath};
use cmtp_codec::{Element, Fqmn};
use cmtp_server::Config;
use cmtp_server_builtin::names::registered_form;
use cmtp_server_node::peer_files::read_peers;
use cmtp_spec::{Opcode, binding, limits};

use crate::peer::apply::LocalNode;
use crate::policy::target::TargetOption;

#[derive(Clone)]
pub(super) struct Resource {
    typed: TargetOption,
    spelling: Spelling,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spelling {
    /// One word, which may be an API or a name.
    Word,
    Path,
    Target,
}

impl Resource {
    pub(super) fn parse(typed: &str) -> anyhow::Result<Self> {
        let typed = text::value(typed);
        let (peer, inner) = PeerRef::split(typed)?;
        let is_word = !inner.contains('/');
        let path = if is_word { format!("{inner}/") } else { inner.to_owned() };
        let Some(target) = text::subtree(&path)? else {
            let typed = typed.strip_suffix(":**").unwrap_or(typed);
            ensure!(
                !typed.split(':').any(|it| matches!(it, "*" | "**")),
                "a target here covers all targets below it, and can't have a wildcard"
            );
            return Ok(Self { typed: TargetOption::parse(typed)?, spelling: Spelling::Target });
        };
        // [HTP-17] A request needs a permit for each reading of its path.
        let (api, rest) = path.split_once('/').unwrap_or_default();
        let rest = format!("/{}", rest.trim_end_matches(['*', '/']));
        let readings = ApiPath::parse(&rest)
            .ok()
            .zip(api.parse().ok())
            .map(|(path, api)| path.readings(&api, false));
        ensure!(
            readings.is_none_or(|it| it.len() == 1),
            "servers read this path in several ways, so one policy can't allow it; pass one of its parents"
        );
        let spelling = if is_word { Spelling::Word } else { Spelling::Path };
        Ok(Self { typed: TargetOption { peer, target }, spelling })
    }

    /// Returns the target, followed by its other meaning if it is a word that no route serves.
    ///
    /// Such a word is a name if the configuration has that name, and otherwise an API.
    pub(super) fn meanings(&self, node: &LocalNode) -> anyhow::Result<(Fqmn, Option<Fqmn>)> {
        let target = self.typed.clone().into_fqmn(|| Ok(read_peers(&node.data)?))?;
        let word = self.unknown_api(&node.config).filter(|_| self.spelling == Spelling::Word);
        let Some(word) = word else { return Ok((target, None)) };
        let name = Fqmn::from_sugar(word).ok();
        Ok(match name {
            Some(name) if node.config.names.contains_key(word) => (name, Some(target)),
            name => (target, name),
        })
    }

    /// Returns a warning if a permit whose last target is `last` may not be enough for a call.
    pub(super) fn warning(&self, node: &LocalNode, last: &Fqmn) -> Option<String> {
        if let Some((name, _)) = split_name(last) {
            return (!REGISTRAR_VERBS.contains(&name)).then(|| {
                format!(
                    "the configuration has no target for the name {name}; if a caller has registered it, \
                     check its target with `cmtp name whois`, and allow that too"
                )
            });
        }
        let api = self.unknown_api(&node.config)?;
        let may_be_name = self.spelling == Spelling::Word && api.contains('.');
        let hint =
            if may_be_name { format!("; for a name, pass 0xR:{api}") } else { String::new() };
        (node.status.is_some() && *last == self.typed.target)
            .then(|| format!("the node has no API named {api}{hint}"))
    }

    /// Returns the name of the API that was typed, if the node serves nothing under it.
    fn unknown_api(&self, config: &Config) -> Option<&str> {
        if self.spelling == Spelling::Target || self.typed.peer.is_some() {
            return None;
        }
        let api = ApiName::in_target(self.typed.target.target())?;
        let is_routed = config.routes.iter().any(|route| {
            let pattern = route.target.to_string();
            route.target.opcode() == Opcode::S
                && ApiName::in_target(&pattern).is_some_and(|it| {
                    it == api || matches!(it, "*" | "**") && !config.names.contains_key(api)
                })
        });
        let is_console = api == binding::CONSOLE_API && config.console.is_some();
        (!is_routed && !is_console && !BUILT_IN.contains(&api)).then_some(api)
    }
}

/// Returns the further targets that the policies must permit for a call to `target`.
///
/// Only configured names are followed. A caller chooses the target of a registered name, and so
/// could choose what the operator permits.
pub(super) fn implied_by(target: &Fqmn, config: &Config) -> anyhow::Result<Vec<Fqmn>> {
    let mut targets = Vec::new();
    while let Some((name, tail)) = split_name(targets.last().unwrap_or(target)) {
        let Some(mapped) = config.names.get(name) else {
            // [NAM-8] Policies apply to the registered spelling too.
            let registered = registered_form(name);
            if registered != name {
                let respelled = Fqmn::from_sugar(&registered)?.extended(&tail)?;
                targets.push(respelled);
            }
            break;
        };
        ensure!(
            (targets.len() as u64) < limits::RESOLVE_MAX,
            "the name {name} resolves in a loop or through too many names; correct it in [names]"
        );
        let resolved = mapped.extended(&tail)?;
        targets.push(resolved);
    }
    Ok(targets)
}

/// Returns a warning if the requests for `target` also need a permit that the operator must choose.
pub(super) fn incomplete_warning(target: &Fqmn, allows_writes: bool) -> Option<String> {
    // [EVT-3] A follower of changes MUST be allowed to read their target.
    if target.opcode() == Opcode::E && matches!(target.elements().nth(1), Some(Element::Opcode(_)))
    {
        let (_, followed) = target.target().split_once(':')?;
        return Some(format!(
            "following these changes also needs read access to {followed}; allow that unless a policy already does"
        ));
    }
    // [PRC-8] No write goes through a name.
    let (name, _) = split_name(target).filter(|(name, _)| !REGISTRAR_VERBS.contains(name))?;
    allows_writes.then(|| format!("the name {name} only reads; to allow writes, pass its target"))
}

/// Splits `0xR:NAME:…` into the name and the elements after it.
fn split_name(target: &Fqmn) -> Option<(&str, Vec<&str>)> {
    let mut elements = target.target().strip_prefix("0xR:")?.split(':');
    Some((elements.next()?, elements.collect()))
}

/// The services below `0xS` that need no route.
const BUILT_IN: [&str; 3] = ["echo", "time", "whoami"];
/// The words after `0xR` that are not names.
const REGISTRAR_VERBS: [&str; 6] = ["list", "whois", "register", "renew", "transfer", "release"];
