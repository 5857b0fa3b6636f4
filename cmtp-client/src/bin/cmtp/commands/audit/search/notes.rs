//! The notes and warnings after the results, on standard error.

use cmtp_client::audit::search::{Filter, Hint, Unsearched, UserCredentials};
use cmtp_view::value::count;

use crate::commands::audit::search::table;
use crate::terminal::{printable, say};

/// Warns of the requests that might match. No script takes standard error for matches.
pub(super) fn unsearched(unsearched: &Unsearched) {
    let Unsearched { groups, erased, .. } = unsearched;
    if *erased > 0 {
        say!(
            "cmtp: skipped {}",
            count(*erased, "erased or expired request", "erased or expired requests")
        );
    }
    if groups.is_empty() {
        return;
    }
    let requests = count(
        groups.values().map(|group| group.count).sum::<usize>(),
        "more request",
        "more requests",
    );
    say!(
        "cmtp: warning: {requests} might match, but could not be fully searched; for a list, add --unsearched"
    );
    for (reason, group) in groups {
        let noun = if group.count == 1 { "entry" } else { "entries" };
        let more = match group.count - group.first_entries.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let entries = group.first_entries.iter().map(|&(node, index)| table::entry(index, node));
        say!("  {noun} {}{more}: {reason}", Vec::from_iter(entries).join(", "));
    }
}

/// Names the user's calls that the filter `--user` may have missed, and other people that it may have found.
pub(super) fn credentials(found: &UserCredentials, filter: &Filter) {
    if found.apis.len() > 1 && filter.target.is_empty() {
        say!(
            "cmtp: several APIs have a user of this name, who may be different people; choose one with --target"
        );
    }
    if !found.own.is_empty() {
        say!(
            "cmtp: the API did not name the user of some calls with the same credential, such as timeouts; \
             list those with --user {}",
            UserCredentials::listed(&found.own)
        );
    }
    found.doubts().iter().for_each(|doubt| say!("cmtp: {doubt}"));
}

/// Says how to find the requests that the search may have been meant to find.
pub(super) fn hint(hint: &Hint) {
    match hint {
        Hint::UnknownMember { typed, similar } => {
            let fix = match similar {
                Some(name) => format!("names are case-sensitive, so pass --member {name}"),
                None => "check the name; if it was erased, pass the DID with --caller".to_owned(),
            };
            say!("cmtp: no member was named {}; {}", printable(typed), printable(&fix));
        }
        Hint::SimilarUser(user) => {
            say!("cmtp: did you mean --user {}?", printable(user));
        }
        Hint::Restored(time) => {
            let time = cmtp_view::value::time(*time);
            say!(
                "cmtp: the node was restored at {time}, so the last calls before that may be lost"
            );
        }
        Hint::Postdated(time) => {
            let time = cmtp_view::value::time(*time);
            say!(
                "cmtp: the journal is ahead of this machine's clock, so recent requests may be dated {time} or later"
            );
        }
        Hint::NotJournalled => {
            say!(
                "cmtp: a call without valid credentials gets 401 and is not journalled; see the log of the node or door"
            );
        }
        Hint::Below(requests) => {
            let requests = count(*requests, "request", "requests");
            say!(
                "cmtp: left out {requests} below the target; to include them, add a --target that ends in :** (/** after a path)"
            );
        }
        Hint::UnknownTarget { longer } => {
            let example = match longer {
                Some(target) => {
                    format!("the journal has {}", printable(target).replacen("0xSW:", "0xS:", 1))
                }
                None => "an example is shop/v1/orders/7".to_owned(),
            };
            say!(
                "cmtp: --target takes a whole target, and a path starts with its API's name; {example}"
            );
        }
        _ => {}
    }
}
