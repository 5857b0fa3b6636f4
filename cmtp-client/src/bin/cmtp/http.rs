//! Method and query for HTTP services. See `cmtp-spec/spec/26-http.md`.

use anyhow::bail;
pub(crate) use cmtp_client::text::method;
use cmtp_codec::Fqmn;
pub(crate) use cmtp_view::field_text::split_query;

/// Rejects a method that does not match the target's form, and names the right target.
pub(crate) fn check_form(method: &str, target: &Fqmn) -> anyhow::Result<()> {
    let (opcode, rest) = target.target().split_once(':').unwrap_or_default();
    // [HTP-18] These are reads on an API route and writes on a target route, so the node decides.
    if ["OPTIONS", "QUERY"].contains(&method) {
        return Ok(());
    }
    // [HTP-2] `GET` and `HEAD` are reads; any other method is a write.
    let is_read = ["GET", "HEAD"].contains(&method);
    if is_read && target.is_write() {
        bail!("{method} reads: call {}:{rest}", opcode.trim_end_matches('W'));
    }
    if !is_read && !target.is_write() {
        bail!("{method} writes: call {opcode}W:{rest}");
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn query_follows_the_target() {
        let table = [
            ("0xS:orders?page=2&sort=a:b", ("0xS:orders", Some("page=2&sort=a:b"))),
            ("0xS:orders", ("0xS:orders", None)),
            ("0xS:0x001:why?", ("0xS:0x001:why?", None)),
            ("0xS:a:[\"why?not\"]", ("0xS:a:[\"why?not\"]", None)),
        ];
        for (path, expected) in table {
            assert_eq!(split_query(path), expected, "{path}");
        }
    }

    #[test]
    fn method_must_match_the_opcode_form() {
        // [HTP-2]
        let check = |method: &str, target: &str| {
            let checked = check_form(&super::method(method)?, &Fqmn::parse(target).unwrap());
            checked.map_err(|error| anyhow::anyhow!("{error}"))
        };
        check("get", "0xS:a").unwrap();
        check("DELETE", "0xSW:a:7").unwrap();
        check("OPTIONS", "0xS:a").unwrap();
        check("OPTIONS", "0xSW:a").unwrap();
        for (method, target, expected) in [
            ("DELETE", "0xS:a:7", "DELETE writes: call 0xSW:a:7"),
            ("HEAD", "0xSW:a", "HEAD reads: call 0xS:a"),
            ("G ET", "0xS:a", "expected a method such as PUT"),
        ] {
            assert_eq!(check(method, target).unwrap_err().to_string().find(expected), Some(0));
        }
    }
}
