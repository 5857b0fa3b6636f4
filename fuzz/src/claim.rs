//! Claim files, and the JSON and the numbers that a node reads for them.

use bytes::Bytes;
use cmtp_codec::claim::Claim;
use cmtp_codec::values::{Decimal, Found, Pointer, find};

/// Reads the bytes as a claim, as a number, and as a JSON body.
///
/// - `[CLM-4]` A claim is written back as it was read.
/// - `[CLM-7]` A claim that passes fails with another reader or bound, or without its last response.
/// - A number has one canonical form.
/// - `[CLM-1]` A value that is found is a part of the body, and is found in its parent too.
pub fn claim(data: &[u8]) {
    if let Ok(claim) = Claim::from_bytes(&Bytes::copy_from_slice(data)) {
        assert_eq!(claim.to_bytes(), data);
        if claim.check().is_ok() {
            changes_fail(&claim);
        }
    }
    if let Some(number) = str::from_utf8(data).ok().and_then(|it| it.parse::<Decimal>().ok()) {
        assert_eq!(number.to_string().parse(), Ok(number));
    }
    let pointers = ["/a", "/a/0", "/0"].map(|it| it.parse::<Pointer>().expect("it is a pointer"));
    let [parent, child, first] = pointers.each_ref();
    if let Some([Found::Value(json), found]) = find(data, &[parent, child]).as_deref() {
        assert!(data.windows(json.len()).any(|it| it == json.as_bytes()));
        assert_eq!(find(json.as_bytes(), &[first]), Some(vec![*found]));
    }
}

fn changes_fail(claim: &Claim) {
    let mut changed = [(); 3].map(|()| claim.clone());
    changed[0].reader.push('.');
    let other = |bound: Decimal| if bound.to_string() == "0" { "1" } else { "0" }.parse().ok();
    changed[1].bounds.lower = claim.bounds.lower.and_then(other);
    changed[1].bounds.upper = claim.bounds.upper.and_then(other);
    changed[2].responses.pop();
    assert!(changed.iter().all(|it| it.check().is_err()));
}
