//! Lists of paths that no spelling of a path escapes.

use crate::http::{ApiPath, fold_case};

/// Paths, and prefixes that end in `*`. An earlier segment `*` matches any one segment.
///
/// ```
/// use cmtp_codec::http::{ApiPath, PathList};
///
/// let list = PathList::new(&["/login", "/v1/cards*"]).ok_or("invalid")?;
/// assert!(list.may_have(&ApiPath::parse("/V1%2Fcards/7")?));
/// assert!(!list.may_have(&ApiPath::parse("/login/help")?));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathList(Vec<Listed>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Listed {
    text: String,
    /// The result of [`folded`], without a final `*`.
    readings: Vec<Vec<String>>,
    end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Exact,
    /// `/*`
    Below,
    /// `*` after some text.
    InSegment,
}

impl PathList {
    /// Returns `None` if an item is not a valid path, has a `*` inside a segment, or has a template such as `{id}`.
    pub fn new(items: &[impl AsRef<str>]) -> Option<Self> {
        items.iter().map(|it| Listed::new(it.as_ref())).collect::<Option<_>>().map(Self)
    }

    /// Returns whether the list has no items.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the items as they were given.
    pub fn items(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|it| it.text.as_str())
    }

    /// [WHD-1] Returns whether some server may take `path` for a listed one.
    pub fn may_have(&self, path: &ApiPath<'_>) -> bool {
        let is_listed = |path: Vec<String>| self.0.iter().any(|listed| listed.covers(&path));
        !self.is_empty() && (path.opacity().is_some() || folded(path).any(is_listed))
    }

    /// [WHD-6] Returns whether every server takes `path` for a listed one.
    pub fn must_have(&self, path: &ApiPath<'_>) -> bool {
        let is_listed = |path: Vec<String>| self.0.iter().any(|listed| listed.covers(&path));
        !self.is_empty() && path.opacity().is_none() && folded(path).all(is_listed)
    }
}

impl Listed {
    fn new(text: &str) -> Option<Self> {
        let start = text.strip_suffix('*');
        let path = ApiPath::parse(start.unwrap_or(text)).ok()?;
        // A template such as `{id}` would match only itself, and so protect nothing.
        let is_valid = |it: &str| !it.starts_with([':', '<']) && !it.contains(['*', '{']);
        let (inner, last) = path.as_str().rsplit_once('/')?;
        if !inner.split('/').all(|it| it == ANY || is_valid(it)) || !is_valid(last) {
            return None;
        }
        let end = match start {
            None => End::Exact,
            Some(_) if last.is_empty() => End::Below,
            Some(_) => End::InSegment,
        };
        Some(Self { text: text.to_owned(), readings: folded(&path).collect(), end })
    }

    fn covers(&self, path: &[String]) -> bool {
        self.readings.iter().any(|own| {
            let matches = |(at, (own_segment, segment)): (usize, (&String, &String))| {
                let is_start = self.end == End::InSegment && at + 1 == own.len();
                own_segment == ANY
                    || own_segment == segment
                    || is_start && segment.starts_with(own_segment)
            };
            (path.len() == own.len() || path.len() > own.len() && self.end != End::Exact)
                && own.iter().zip(path).enumerate().all(matches)
        })
    }
}

/// Returns the segments of each reading in lower case.
fn folded(path: &ApiPath<'_>) -> impl Iterator<Item = Vec<String>> {
    // A prefix may end inside a word, where `ς` is `σ`.
    let fold = |segment: &[u8]| fold_case(&String::from_utf8_lossy(segment)).replace('ς', "σ");
    path.segmented().map(move |segments| segments.map(fold).collect())
}

const ANY: &str = "*";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_path_with_another_reading_is_not_certain() {
        // [WHD-6]
        let list = PathList::new(&["/vault*"]).unwrap();
        for (path, is_certain) in
            [("/vault", true), ("/vault/db", true), ("/login", false), ("/vault/%2E%2E%2Fa", false)]
        {
            assert_eq!(
                list.must_have(&ApiPath::parse_maybe_opaque(path).unwrap()),
                is_certain,
                "{path}"
            );
        }
    }

    #[test]
    fn every_spelling_of_a_listed_path_matches() {
        // [WHD-1]
        for (item, matching, other) in [
            (
                "/sign-in",
                "/sign-in /sign-in/ /SIGN-IN /%73ign-in /%2573ign-in /sign-in;a=1 /sign-in// \
                 /sign-in%3Fa /%C5%BFign-in /sign-in%2F /sign-in\\ /sign-in/%2E%2E%2Fa",
                "/ /sign-ins /sign-in/a /a/sign-in /sign",
            ),
            ("/Sign-In/", "/sign-in /sign-in/", "/sign-in/a"),
            (
                "/v1/cards*",
                "/v1/cards /V1/Cards/7 /v1//cards /v1%2Fcards.json /v1;a/cards /v1\\cards",
                "/v1 /v1/card /v2/cards",
            ),
            ("/v1/cards/*", "/v1/cards /v1/cards/ /v1/cards/7/8", "/v1/cards.json"),
            (
                "/users/*/cards",
                "/users/7/cards /Users/a%2Fb/cards/ /users//cards /users%2F7%2Fcards",
                "/users/cards /users/7/8/cards /users/7/cards/1",
            ),
            ("/*/pin*", "/a/pin /a/pins/7", "/pin /a/b/pin"),
            ("/login", "/log%C4%B0n /log%C4%B1n", "/log%C3%ADn"),
            ("/%C4%B0l", "/il /Il /%C4%B0l", "/l"),
            ("/caf%C3%A9", "/caf%c3%a9 /CAF%C3%89", "/cafe"),
            ("/stra%C3%9Fe", "/STRASSE /STRA%E1%BA%9EE", "/strase"),
            ("/", "/ /;a", "/a"),
            ("/*", "/ /a /a/b", ""),
        ] {
            let list = PathList::new(&[item]).unwrap();
            let has = |path| list.may_have(&ApiPath::parse_maybe_opaque(path).unwrap());
            matching.split_whitespace().for_each(|path| assert!(has(path), "{item} {path}"));
            other.split_whitespace().for_each(|path| assert!(!has(path), "{item} {path}"));
        }
    }

    #[test]
    fn an_item_that_is_no_path_is_rejected() {
        for item in [
            "",
            "*",
            "login",
            "/a*/cards",
            "/{id}",
            "/a/:id/b",
            "/<int:id>/a",
            "/a**",
            "/a?b",
            "/a b",
            "/a/../b",
            "//a",
        ] {
            assert_eq!(PathList::new(&[item]), None, "{item}");
        }
    }
}
