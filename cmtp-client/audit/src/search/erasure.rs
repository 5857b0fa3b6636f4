//! [ERA-10] The requests that an erasure with filters selects, on one node and in a fleet.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cmtp_codec::inner_calls::{outer_api, outer_caller};
use cmtp_spec::Opcode;
use cmtp_view::SearchGap;

use crate::search::filter::Filter;
use crate::search::request::{Content, Request};

/// What an erasure does with a request. Exhaustive, because an erasure must report each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureMatch {
    /// It is erased.
    Selected,
    /// It matches, but it is one of the node's own records, and no filter asks for those.
    OwnRecord,
    /// It is kept, although bytes that were not searched may match.
    Unsearched,
    /// [WHD-11] It is kept, and can have the text only under a mask.
    Masked,
    /// It is kept.
    Other,
}

impl ErasureMatch {
    /// Decides on `request` for an erasure at `api`, or at all APIs. `credentials` are the filter's
    /// user's own.
    pub fn of(
        request: &Request,
        filter: &Filter,
        api: Option<&str>,
        credentials: &BTreeSet<String>,
    ) -> Self {
        let mut elements = request.target.as_deref().unwrap_or_default().split(':');
        let is_service = elements.next().is_some_and(|it| it.trim_end_matches('W') == "0xS");
        let is_erased =
            |user: &str| filter.user.as_deref() == Some(user) || credentials.contains(user);
        // [INR-34] An inner call counts as a call of its outer caller, at that caller's API.
        let outer = outer_caller(&request.links);
        let is_for_user = outer.is_some_and(is_erased);
        let is_for_caller = outer.is_some() && outer == filter.caller.as_deref();
        let own_api = match is_for_user || is_for_caller {
            true => outer_api(&request.links),
            false => elements.next().filter(|_| is_service),
        };
        let look = request.look();
        let is_in_scope = match &look {
            // [LOK-9]
            Some(look) if filter.user.is_some() => look.is_call_of(is_erased, api),
            Some(look) => api.is_none_or(|api| look.is_call_to(api)),
            None => request.target.is_none() || api.is_none() || own_api == api,
        };
        if !is_in_scope {
            return Self::Other;
        }
        let mut filter = Cow::Borrowed(filter);
        if look.is_some() || is_for_user {
            filter.to_mut().user = None;
        }
        if is_for_caller {
            filter.to_mut().caller = None;
        }
        if let Some(credential) = request.user().filter(|it| credentials.contains(it)) {
            filter.to_mut().user = Some(credential);
        }
        // An erased message and a hash have no text that could remain.
        let has_unread_bytes = match request.content {
            Content::Readable => request.gap != Some(SearchGap::Withheld),
            content => content == Content::Damaged,
        };
        // Logins, changes of the team and earlier erasures are no calls of an API.
        let is_protected = matches!(request.entry.opcode, Opcode::I | Opcode::IW)
            && filter.text.is_none()
            && filter.target.is_empty()
            && filter.id.is_none();
        let matches_without_text = || {
            let others = Filter { text: None, ..Filter::clone(&filter) };
            others.matches(request) != Some(false)
        };
        // A name such as Miller must not erase all calls of the customer miller-gmbh.
        match filter
            .matches(request)
            .filter(|is_match| !(*is_match && request.has_text_only_in_user()))
        {
            Some(true) if is_protected && request.content != Content::Forgotten => Self::OwnRecord,
            _ if is_protected => Self::Other,
            Some(true) if api.is_none() || own_api.is_some() => Self::Selected,
            None if has_unread_bytes => Self::Unsearched,
            Some(false) | None if request.is_masked && matches_without_text() => Self::Masked,
            _ => Self::Other,
        }
    }
}
