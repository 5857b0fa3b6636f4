//! The kinds of file that a reader may take for a proof.

use cmtp_spec::binding;
use serde_json::Value;

use crate::value::printable;

/// Says what a file without a proof's magic bytes is, and how to get the proof. Returns `None` if it
/// is of no known kind.
pub(crate) fn describe(file: &[u8]) -> Option<String> {
    if file.starts_with(&binding::STORED_MAGIC) {
        return None;
    }
    let start = &file[..file.len().min(START_MAX)];
    // This also makes UTF-16 readable.
    let text: Vec<u8> = start.iter().copied().filter(|byte| (1..128).contains(byte)).collect();
    let text = text.trim_ascii_start();
    let begins =
        |with: &[u8]| text.get(..with.len()).is_some_and(|it| it.eq_ignore_ascii_case(with));
    let known = BINARY.iter().find(|(start, _)| file.starts_with(start));
    let known = known.or_else(|| TEXT.iter().find(|(start, _)| begins(start)));
    match known {
        _ if file.trim_ascii().is_empty() => Some(format!("the file is empty; {DOWNLOAD}")),
        Some((_, kind)) => Some((*kind).to_owned()),
        None if begins(b"{") || begins(b"[") => Some(describe_json(file)),
        None if begins(b"<") => Some(WEB_PAGE.to_owned()),
        None => {
            let line = str::from_utf8(start).ok()?.lines().next()?;
            Some(format!("this is text, which begins \"{}\"; {DOWNLOAD}", quoted(line)))
        }
    }
}

fn describe_json(file: &[u8]) -> String {
    let json = Some(file).filter(|it| it.len() <= JSON_MAX);
    let json: Value = json.and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default();
    match (json["status"].as_u64(), json["detail"].as_str()) {
        (Some(status @ 400..600), Some(detail)) => format!(
            "this is a saved error response, {status} \"{}\"; {DOWNLOAD}",
            quoted(detail)
        ),
        _ if json["dsseEnvelope"].is_object() => {
            "this is a Sigstore bundle; check it with cosign, or verify the proof.cmtp beside it".to_owned()
        }
        _ => "this is JSON, such as the response itself; its proof is at the link in the header cmtp-proof"
            .to_owned(),
    }
}

fn quoted(text: &str) -> String {
    printable(&text[..text.floor_char_boundary(QUOTED_MAX)])
}

const BINARY: [(&[u8], &str); 3] = [
    (&binding::CLAIM_MAGIC, "this is a claim; check it with `cmtp verify` or the offline page"),
    (
        b"PK\x03\x04",
        "this is a ZIP archive; check an export with `cmtp verify`, or unpack it and verify the .cmtp files in it",
    ),
    (b"\x1f\x8b", "this is compressed with gzip; decompress it, and verify the result"),
];
/// The starts of files without their bytes above 127 and their leading white space.
const TEXT: [(&[u8], &str); 13] = [
    // The magic bytes after a conversion to another encoding or other line ends.
    (b"CLAIM\r", CLAIM_AS_TEXT),
    (b"CLAIM\n", CLAIM_AS_TEXT),
    (b"CMTP\r", PROOF_AS_TEXT),
    (b"CMTP\n", PROOF_AS_TEXT),
    (b"?CMTP", PROOF_AS_TEXT),
    (b"iUNMQUlN", CLAIM_AS_TEXT),
    (b"iUNNVFAN", "this is a proof in Base64; decode it with `base64 -d`"),
    (b"89434d5450", "this is a proof in hexadecimal; decode it with `xxd -r -p`"),
    (b"{\"cmtp-stamp\"", "this is a timestamp file; verify the proof that it belongs to"),
    (b"c2sp.org/tlog-proof", "this is a tlog-proof; verify the proof that it was exported from"),
    (b"HTTP/", "this is an HTTP response with its headers; download the proof without curl's -i"),
    (b"%PDF", "this is a PDF document, such as a printed report; ask for the .cmtp file"),
    (b"-----BEGIN", "this is a PEM file, such as a certificate; pass the .cmtp file"),
];
const CLAIM_AS_TEXT: &str =
    "this is a claim that was converted to text; ask for it again, as an attachment";
const PROOF_AS_TEXT: &str = "this is a proof that was converted to text, which changed its line ends or \
                             its encoding; download it again with `curl -o`, or ask for it as an attachment";
const WEB_PAGE: &str =
    "this is a web page, such as the report of a proof; download the .cmtp file from it";
const DOWNLOAD: &str = "download the proof again, with `curl -f` and the credentials of the call";
const START_MAX: usize = 1_024;
const JSON_MAX: usize = 1 << 20;
const QUOTED_MAX: usize = 120;
