//! The URLs in the header `link` (RFC 8288).

use std::ops::Range;

/// Returns the positions of the links' targets and of their quoted `anchor` parameters, in order.
pub fn link_references(value: &str) -> Vec<Range<usize>> {
    let (mut urls, mut target, mut quote) = (Vec::new(), None, None);
    // The start of the current parameter.
    let mut parameter = 0;
    let mut bytes = value.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (byte, target, quote) {
            (b'>', Some(from), _) => {
                urls.push(from..at);
                target = None;
            }
            (b'<', None, None) => target = Some(at + 1),
            (b';', None, None) => parameter = at + 1,
            (b'"', None, None) => quote = Some(at),
            (b'"', None, Some(opening)) => {
                urls.extend(is_anchor(&value[parameter..opening]).then_some(opening + 1..at));
                parameter = at + 1;
                quote = None;
            }
            (b'\\', None, Some(_)) => _ = bytes.next(),
            _ => {}
        }
    }
    urls
}

/// Returns whether `start` is the name `anchor` with its equals sign.
fn is_anchor(start: &str) -> bool {
    start.trim().strip_suffix('=').is_some_and(|name| name.trim().eq_ignore_ascii_case("anchor"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_in_quoted_parameters_are_skipped() {
        let value = r#"<http://a/?q="x">; title="\"<no>", </b>; anchor="/c"; rel=next"#;
        let urls: Vec<_> = link_references(value).into_iter().map(|url| &value[url]).collect();
        assert_eq!(urls, [r#"http://a/?q="x""#, "/b", "/c"]);
    }
}
