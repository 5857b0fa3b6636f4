//! API routes: paths, header names, links and secrets.

use bytes::BytesMut;

use cmtp_codec::http::{
    ApiName, ApiPath, Headers, Secrets, header_name, is_reserved, is_secret, is_signature,
    link_references,
};
use cmtp_codec::{Field, Fqmn, Frame, FrameReader};

use crate::routers::routes;

/// Reads each line as a path, as a `link` header, and as a header of the form `name:value`.
///
/// - `[HTP-16]` Every reading of a path is a valid target of the API. The first is its target.
/// - `[HTP-15]` No reading of an accepted path, and no server's route for it, has a dot segment or
///   a control byte.
/// - `[HTP-17]` Every modelled server routes the path as one of its readings, or as a folded
///   reading if it ignores case.
/// - `[HTP-18]` All servers agree on a path that counts as a listed read.
/// - `[HTP-20]` A header that passes gets its name back from its field, and no other field carries
///   it.
/// - `[FRM-21]` Secrets that could be added to a frame can be read from it.
pub fn api(data: &[u8]) {
    let mut secrets = Secrets::default();
    for line in data.split(|byte| *byte == b'\n').take(LINES) {
        let text = String::from_utf8_lossy(line);
        check_path(&text);
        check_links(&text);
        let name = text.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let value = line.get(name.len() + 1..).unwrap_or_default();
        check_header(&name, value);
        let before = secrets.clone();
        if secrets.push(&name, value.to_vec()).is_err() {
            assert_eq!(secrets, before);
        }
    }
    check_secrets(secrets);
}

fn check_path(text: &str) {
    let Ok(path) = ApiPath::parse(text) else { return };
    let api: ApiName = "shop".parse().expect("a valid name");
    let is_write = text.len().is_multiple_of(2);
    let (readings, folded) = (path.readings(&api, is_write), path.folded_readings(&api, is_write));
    assert_eq!(readings[0], path.target(&api, is_write));
    for reading in readings.iter().chain(&folded) {
        assert_eq!(Fqmn::parse_target(reading.target()).as_ref(), Ok(reading));
        assert_eq!(reading.is_write(), is_write);
        assert!(api.root().covers(reading) || api.below().covers(reading), "{reading}");
    }
    let all: Vec<_> = readings.iter().chain(&folded).map(elements).collect();
    assert!(all.iter().flatten().all(|element| is_harmless(element.as_bytes())), "{text}");

    let is_listed_read = path.is_listed_read(&["/*".to_owned()]);
    let routes = routes(text.as_bytes());
    for (server, route) in &routes {
        assert!(route.iter().all(|segment| is_harmless(segment)), "{text} at {server}");
        assert!(!is_listed_read || *route == routes[0].1, "{text} at {server}");
        let exact: Vec<_> = route.iter().map(|segment| element(segment, str::to_owned)).collect();
        assert!(is_among(&exact, &all[..readings.len()]), "{text} is {exact:?} at {server}");
        let resolved: Vec<_> = exact.iter().filter(|element| *element != ".").cloned().collect();
        assert!(is_among(&resolved, &all[..readings.len()]), "{text} is {resolved:?} at {server}");
        let lower: Vec<_> = route.iter().map(|it| element(it, str::to_lowercase)).collect();
        assert!(is_among(&lower, &all), "{text} is {lower:?} at {server}");
    }
}

/// Returns the decoded elements after the API's name.
fn elements(target: &Fqmn) -> Vec<String> {
    target.elements().skip(2).map(|element| element.decoded().to_string()).collect()
}

/// A literal implementation of step 4 of chapter 26.
fn element(segment: &[u8], fold: fn(&str) -> String) -> String {
    let Ok(text) = str::from_utf8(segment).map(fold) else {
        let encode = |&byte: &u8| match byte {
            ..0x80 => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        };
        return format!("~{}", segment.iter().map(encode).collect::<String>());
    };
    let is_address = text.len() >= 5 && text.chars().skip(2).all(|it| HEX_DIGITS.contains(it));
    let is_marked =
        text.is_empty() || text.starts_with('~') || text.starts_with("0x") && !is_address;
    if is_marked { format!("~{text}") } else { text }
}

fn is_among(route: &[String], readings: &[Vec<String>]) -> bool {
    readings.iter().any(|reading| match reading.split_last() {
        Some((last, kept)) if last == "~-" => route.len() > kept.len() && route.starts_with(kept),
        _ => reading == route,
    })
}

fn is_harmless(segment: &[u8]) -> bool {
    segment != b".." && !segment.iter().any(u8::is_ascii_control)
}

fn check_links(value: &str) {
    let mut urls = link_references(value);
    assert!(urls.windows(2).all(|pair| pair[0].end < pair[1].start));
    // The others are anchors.
    urls.retain(|url| value[..url.start].ends_with('<'));
    for url in &urls {
        assert!(value[url.end..].starts_with('>'));
        assert!(!value[url.clone()].contains('>'));
    }
    // The same text is no link in a quoted parameter, and hides none that follows.
    let quoted = value.replace('\\', r"\\").replace('"', r#"\""#);
    let header = format!(r#"</a>; title="{quoted}", </b>"#);
    let urls: Vec<_> = link_references(&header).into_iter().map(|url| &header[url]).collect();
    assert_eq!(urls, ["/a", "/b"]);
}

fn check_header(name: &str, value: &[u8]) {
    let underscored = name.replace('-', "_");
    assert_eq!(is_reserved(name), is_reserved(&underscored));
    assert_eq!(is_secret(name, &[]), is_secret(&underscored, &[]));

    let passes = |name: &str| {
        !is_reserved(name) || is_signature(name) || RESERVED_WITH_FIELD.contains(&name)
    };
    let field_of = |header: &str| {
        let mut headers = Headers::default();
        headers.push(header, value).ok().and_then(|()| headers.fields.pop())
    };
    if let Some(field) = field_of(name) {
        assert_eq!(header_name(&field), passes(name).then_some(name));
        assert_eq!(field.value, value);
    }
    if let Ok(field) = Field::new(name, value.to_vec())
        && let Some(header) = header_name(&field)
    {
        assert!(passes(header), "{header}");
        assert_eq!(field_of(header).as_ref(), Some(&field));
    }
}

fn check_secrets(secrets: Secrets) {
    if secrets.is_empty() {
        return;
    }
    let field = secrets.field();
    let named: Vec<_> = field.value.split(|byte| *byte == b',').collect();
    assert!(named.is_sorted_by(|a, b| a < b));
    assert!(secrets.iter().all(|(name, _)| named.contains(&name.as_bytes())));
    assert!(named.iter().all(|named| secrets.iter().any(|(name, _)| name.as_bytes() == *named)));

    let (frame, mut encoded) = (Frame::Secrets(secrets), BytesMut::new());
    frame.encode(&mut encoded);
    let mut reader = FrameReader::new(0);
    reader.push(&encoded);
    assert_eq!(reader.next_frame(), Ok(Some(frame)));
}

/// Reserved headers that a gateway and a node tell each other in a field.
const RESERVED_WITH_FIELD: [&str; 3] = ["host", "idempotency-key", "content-length"];

const HEX_DIGITS: &str = "0123456789abcdef";

/// Maximum number of lines: more than SECRETS can hold.
const LINES: usize = 130;
