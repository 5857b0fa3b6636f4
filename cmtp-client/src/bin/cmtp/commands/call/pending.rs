//! `--pending`: a stored request replaces that of the command line only if both are the same.

use std::collections::BTreeSet;
use std::path::absolute;

use anyhow::{Context, bail, ensure};
use cmtp_client::{Caller, Pending, PreparedRequest, Request};
use cmtp_codec::Layer;
use cmtp_codec::http::{Secrets, header_name};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_spec::binding;

use crate::commands::call::{Call, secrets};
use crate::terminal::{check_output, say};

impl Call {
    /// Fails if `--pending` names a file that cannot hold the request.
    pub(super) fn check_pending_path(&self) -> anyhow::Result<()> {
        let Some(path) = &self.pending else { return Ok(()) };
        check_output("--pending", path)?;
        // The file is removed at the end, and the proof would go with it.
        ensure!(
            self.save.as_ref().is_none_or(|save| absolute(save).ok() != absolute(path).ok()),
            "--pending and --save both name {}; pass two files",
            path.display()
        );
        Ok(())
    }

    /// Loads the stored request, if there is one. `request` is that of the command line, without `-H`.
    pub(super) fn load_pending(
        &self,
        request: &Request,
        caller: &Caller,
    ) -> anyhow::Result<Option<Pending>> {
        let Some(path) = &self.pending else { return Ok(None) };
        ensure!(
            !caller.is_anonymous(),
            "--pending needs a stored identity; create one: cmtp id new"
        );
        let named = || path.display().to_string();
        let pending = Pending::load(path, caller.identity()).with_context(named)?;
        let Some(pending) = pending else { return Ok(None) };
        let saved = pending.request();
        if saved.is_over() && !saved.is_forwarded_write() {
            let advice = match saved.is_write() {
                true => ", and may have taken effect; check that, then",
                false => ";",
            };
            bail!("the request in {} is too old to be sent{advice} remove the file", named());
        }
        let typed = self.prepare_like(saved, request.clone(), caller)?;
        self.check_pending_target(saved, typed.target())?;
        if let Some(part) = difference(saved.origin(), typed.origin()) {
            bail!("{} holds a request that differs in {part}; {FINISH_FIRST}", named());
        }
        let pending =
            secrets::restore(pending, &self.fields, caller.identity()).with_context(named)?;
        say!("cmtp: sending the request that {} holds", named());
        Ok(Some(pending))
    }

    /// Fails unless the stored request is for `target`.
    pub(super) fn check_pending_target(
        &self,
        saved: &PreparedRequest,
        target: &str,
    ) -> anyhow::Result<()> {
        let Some(path) = self.pending.as_ref().filter(|_| saved.target() != target) else {
            return Ok(());
        };
        bail!(
            "{} holds a request to another target: {}; {FINISH_FIRST}",
            path.display(),
            saved.target()
        )
    }

    pub(super) fn report_pending(&self) {
        if let Some(path) = self.pending.as_ref().filter(|path| path.exists()) {
            let path = path.display();
            say!("cmtp: the request is stored in {path}; run the same command to send it again");
        }
    }

    /// Completes `request` with the peer and the secret headers of `saved`, which only the node could tell.
    fn prepare_like(
        &self,
        saved: &PreparedRequest,
        mut request: Request,
        caller: &Caller,
    ) -> anyhow::Result<PreparedRequest> {
        // The peer's key is compared once it is known.
        if let Some(forwarded) =
            ForwardedTarget::of(saved.origin()).filter(|_| self.url.peer().is_some())
        {
            request = request.forwarded_to(forwarded.peer)?;
        }
        for field in &self.fields {
            if !Secrets::named_by(saved.origin()).any(|name| header_name(field) == Some(name)) {
                request = request.field(field.clone());
            }
        }
        Ok(request.prepare(caller.identity(), saved.audience(), saved.origin().time)?)
    }
}

/// Names a part in which two origins differ.
fn difference(saved: &Layer, typed: &Layer) -> Option<String> {
    let names =
        BTreeSet::from_iter(saved.fields().chain(typed.fields()).map(|it| it.name.as_str()));
    let values = |origin: &Layer, name| {
        Vec::from_iter(origin.fields().filter(|it| it.name.is(name)).map(|it| it.value.clone()))
    };
    let mut compared = names.into_iter().filter(|name| !NOT_COMPARED.contains(name));
    Some(match compared.find(|name| values(saved, name) != values(typed, name)) {
        Some(binding::HTTP_METHOD) => "its method".to_owned(),
        Some(binding::HTTP_PATH) => "its path".to_owned(),
        Some(binding::HTTP_QUERY) => "its query".to_owned(),
        Some("args") => "its arguments".to_owned(),
        Some(name) => format!("the field {name}"),
        None if saved.data() != typed.data() => "its body".to_owned(),
        None => return None,
    })
}

/// Each run has its own ID and deadline, and [`secrets::restore`] checks the secret headers.
const NOT_COMPARED: [&str; 3] = ["message-id", "not-after", binding::HTTP_SECRETS];
const FINISH_FIRST: &str =
    "nothing was sent. Finish that request with its own command, or pass another file";
