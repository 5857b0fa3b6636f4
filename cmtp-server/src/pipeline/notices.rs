//! [WHD-6] The paths at which the journal stores passwords or tokens, for the operator.
//!
//! No content decides what is journalled, or a caller could keep any order out of the journal.

use std::collections::BTreeMap;

use cmtp_codec::Layer;
use cmtp_codec::http::{ApiName, Secrets};
use cmtp_spec::{Status, binding};
use cmtp_view::{secret_field_in, secret_field_in_request};
use memchr::memmem;
use parking_lot::Mutex;

use crate::access::credential_text::credential_texts;
use crate::config::Withheld;
use crate::refusal::Refusal;
use crate::routes::Routes;
use crate::service::Reply;

/// The notices since the start, by API and path.
#[derive(Debug, Default)]
pub(crate) struct Notices(Mutex<BTreeMap<String, BTreeMap<String, Found>>>);

/// The first secret that was seen at a path.
#[derive(Clone, Copy, Debug)]
enum Found {
    InRequest(&'static str),
    InResponse(&'static str),
    /// The response repeats the request's credential.
    Echo,
}

impl Notices {
    /// Looks at the parts of a call to an API that are not `withheld`.
    pub(super) fn check(
        &self,
        origin: &Layer,
        secrets: &Secrets,
        reply: &Result<Reply, Refusal>,
        withheld: Withheld,
    ) {
        let (status, body) = match reply {
            Ok(reply) => (reply.status, reply.body.as_ref()),
            Err(error) => {
                let body = error.service_response.as_ref().and_then(|it| it.body.as_ref());
                (error.status, body.map(|(_, body)| body))
            }
        };
        // Scanners would use up the notices with paths that do not exist.
        if status == Status::NOT_FOUND {
            return;
        }
        let in_request = (!withheld.request).then(|| secret_field_in_request(origin)).flatten();
        let in_response = || {
            let body = body.filter(|_| !withheld.has_response(status.0))?;
            let echo = || has_credential(body, secrets).then_some(Found::Echo);
            secret_field_in(body).map(Found::InResponse).or_else(echo)
        };
        if let Some(found) = in_request.map(Found::InRequest).or_else(in_response)
            && let Some((api, path)) =
                ApiName::in_origin(origin).zip(origin.literal(binding::HTTP_PATH))
        {
            self.add(api, pattern_of(path), found);
        }
    }

    fn add(&self, api: &str, path: String, found: Found) {
        let mut all = self.0.lock();
        let paths = all.entry(api.to_owned()).or_default();
        if paths.len() >= PATHS_MAX || paths.contains_key(&path) {
            return;
        }
        tracing::warn!("{}", found.text(api, &path));
        paths.insert(path, found);
    }

    /// Returns a sentence for each path that `routes` still do not withhold, of the API `only` or of all.
    pub(crate) fn lines(&self, routes: &Routes, only: Option<&str>) -> Vec<String> {
        let mut lines = Vec::new();
        for (api, paths) in self.0.lock().iter().filter(|(api, _)| only.is_none_or(|it| it == *api))
        {
            for (path, found) in paths {
                let withheld = routes.withheld_by(api).map(|it| it.at(&path.replace('*', "x")));
                if !withheld.is_some_and(|it| found.is_covered_by(it)) {
                    lines.push(found.text(api, path));
                }
            }
            if paths.len() >= PATHS_MAX {
                lines.push(format!("further paths of the API {api} may have secrets too; the node notes {PATHS_MAX} after each start"));
            }
        }
        lines
    }
}

impl Found {
    const fn is_covered_by(self, withheld: Withheld) -> bool {
        if matches!(self, Self::InRequest(_)) { withheld.request } else { withheld.response }
    }

    fn text(self, api: &str, path: &str) -> String {
        let cause = match self {
            Self::InRequest(name) => format!("a request had the field {name}"),
            Self::InResponse(name) => format!("a response had the field {name}"),
            Self::Echo => "a response repeated the request's credential".to_owned(),
        };
        let start = format!("{path} of the API {api} stores secrets in the journal: {cause}");
        // Any caller can cause a notice, and such a path would cover calls of every kind.
        if path.starts_with("/*") {
            return format!("{start}. To find the exact path, search the journal or the console");
        }
        let below = path.strip_suffix("/*").map(|start| format!("{start}/**"));
        let target = below.as_deref().unwrap_or(path).trim_end_matches('/');
        format!(
            "{start}. To store only hashes, add that path to the route's withhold-request and withhold-response, or \
             with --api pass --withhold '{path}'. A restart forgets this notice. To erase the calls so far, run: \
             cmtpd erase --redact --target '{api}{target}'"
        )
    }
}

/// Returns whether the start of `body` has the credential of a secret header.
fn has_credential(body: &[u8], secrets: &Secrets) -> bool {
    let start = &body[..body.len().min(SEARCHED_MAX)];
    // Pages repeat these by design.
    let is_credential = |name: &str| name != "cookie" && !name.contains("srf");
    let mut values = secrets.iter().filter(|(name, _)| is_credential(name));
    values.any(|(_, value)| credential_texts(value).any(|it| memmem::find(start, &it).is_some()))
}

/// Returns an item for `withhold-request` that covers `path`. A caller chooses the path, so each segment that is
/// no plain word becomes `*`. That also joins the paths that differ only in an ID.
fn pattern_of(path: &str) -> String {
    let is_word = |segment: &str| {
        let digits = segment.bytes().filter(u8::is_ascii_digit).count();
        segment.len() <= SEGMENT_MAX
            && segment.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it))
            && digits <= DIGITS_MAX
            && digits < segment.len()
            && !segment.ends_with('.')
    };
    let mut segments = path.split('/').filter(|it| !it.is_empty());
    let start = segments.by_ref().take(SEGMENTS_MAX).map(|it| if is_word(it) { it } else { "*" });
    let start = Vec::from_iter(start).join("/");
    let end = match segments.next() {
        Some(_) => "/*",
        // A final `*` would match all paths below it too.
        None if start.ends_with('*') => "/",
        None => "",
    };
    format!("/{start}{end}")
}

/// The notices of one API.
const PATHS_MAX: usize = 20;
const SEGMENTS_MAX: usize = 8;
const SEGMENT_MAX: usize = 32;
/// Enough for `oauth2` and `v1beta1`.
const DIGITS_MAX: usize = 2;
const SEARCHED_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use cmtp_codec::http::{ApiPath, PathList};

    use super::*;

    #[test]
    fn a_notice_covers_its_path_and_has_no_text_of_a_shell() {
        for (path, expected) in [
            ("/", "/"),
            ("/oauth2/token/", "/oauth2/token"),
            ("/users/7/password", "/users/*/password"),
            ("/reset/3f9a1c77", "/reset/*/"),
            ("/a'$(id)'/zoe@example.com/wp-login.php", "/*/*/wp-login.php"),
            ("/a/b/c/d/e/f/g/h/i/j", "/a/b/c/d/e/f/g/h/*"),
        ] {
            assert_eq!(pattern_of(path), expected);
            let list = PathList::new(&[expected]).zip(ApiPath::parse(path).ok());
            assert!(list.is_some_and(|(list, path)| list.may_have(&path)), "{path}");
            let below = format!("{}/refund", path.trim_end_matches('/'));
            let list = PathList::new(&[expected]).zip(ApiPath::parse(&below).ok());
            assert_eq!(
                list.map(|(list, path)| list.may_have(&path)),
                Some(expected.ends_with('*'))
            );
        }
    }
}
