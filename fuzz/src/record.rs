//! The content of a journal's records, which an auditor gets from the audited node, and the auditor's report.

use bytes::{Bytes, BytesMut};

use cmtp_codec::Digest;
use cmtp_codec::audit::{read_report, sign_report};
use cmtp_codec::inner_calls::{Children, Parents};
use cmtp_codec::journal::{Difference, Masked, read_shown};

use crate::node::NODE;

/// Parses bytes as the frames of a record, as a difference, as the fields of inner calls, and as a report. For a
/// difference, the first byte is the length of the earlier version, which follows it.
///
/// - `[WHD-8]` `[INR-1]` MASKED frames and fields that parse encode to the same bytes.
/// - `[JRN-28]` The result of a difference has its digest, and an encoded difference gives the new version.
/// - `[AUD-12]` A signed report has the lines that were signed.
pub fn record(data: &[u8]) {
    check_masked(data);
    check_difference(data);
    let Ok(text) = str::from_utf8(data) else { return };
    if let Ok(parents) = text.parse::<Parents>() {
        assert_eq!(parents.field().value, data);
    }
    if let Ok(children) = text.parse::<Children>() {
        assert_eq!(children.field().value, data);
    }
    if let Some(report) = read_report(text) {
        assert!(text.contains(report.lines));
    }
    let note = sign_report(text, &NODE.signer).expect("the key is usable");
    let report = read_report(&note).expect("it was just signed");
    assert_eq!(report.lines, text.trim_end_matches('\n'));
}

fn check_masked(data: &[u8]) {
    let content = Bytes::copy_from_slice(data);
    let Ok((frames, rest)) = Masked::split(content.clone()) else { return };
    let mut again = BytesMut::new();
    for frame in &frames {
        frame.encode(&mut again);
    }
    again.extend_from_slice(&rest);
    assert_eq!(again, data);
    // A message's first record, and a later one.
    for (number, end) in [(0, 0), (1, 4)] {
        if let Err(error) = read_shown(content.clone(), number, end) {
            assert!(!error.to_string().is_empty());
        }
    }
}

fn check_difference(data: &[u8]) {
    let Some((length, rest)) = data.split_first() else { return };
    let Some((earlier, content)) = rest.split_at_checked(usize::from(*length)) else { return };
    let difference = Difference::parse(&Bytes::copy_from_slice(content));
    if let Some(result) = difference.and_then(|it| it.apply(earlier)) {
        assert_eq!(Digest::of(&result).0, content[8..40]);
    }
    let Some(encoded) = Difference::encode(7, earlier, content) else { return };
    let difference = Difference::parse(&Bytes::from(encoded)).expect("a codec reads what it wrote");
    assert_eq!(difference.previous, 7);
    assert_eq!(difference.apply(earlier).as_deref(), Some(content));
}
