//! A timestamp authority that signs any bytes. It writes DER by hand, so they need not be valid.

use std::sync::LazyLock;

use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};

use cmtp_codec::Digest;

/// Returns a `TimeStampResp` with the `TSTInfo` `info`, which names `certificate` as its signer's.
pub(super) fn reply(info: &[u8], certificate: &[u8]) -> Vec<u8> {
    let content = der(SEQUENCE, &[TST_INFO, &der(TAGGED, &[&der(OCTETS, &[info])])]);
    let digests = der(SET, &[SHA256]);
    let certificates = der(TAGGED, &[certificate]);
    let signers = der(SET, &[&signer_info(info, certificate)]);
    let signed = der(SEQUENCE, &[VERSION, &digests, &content, &certificates, &signers]);
    let token = der(SEQUENCE, &[SIGNED_DATA, &der(TAGGED, &[&signed])]);
    der(SEQUENCE, &[GRANTED, &token])
}

fn signer_info(info: &[u8], certificate: &[u8]) -> Vec<u8> {
    let attribute = |oid: &[u8], value: &[u8]| der(SEQUENCE, &[oid, &der(SET, &[value])]);
    let hash = |bytes: &[u8]| der(OCTETS, &[&Digest::of(bytes).0]);
    let id = der(SEQUENCE, &[&hash(certificate)]);
    // In DER's order, which here is by length.
    let attributes = [
        attribute(CONTENT_TYPE, TST_INFO),
        attribute(MESSAGE_DIGEST, &hash(info)),
        attribute(SIGNING_CERTIFICATE_V2, &der(SEQUENCE, &[&der(SEQUENCE, &[&id])])),
    ]
    .concat();
    // RFC 6979 makes the signature deterministic, so that a finding can be replayed.
    let signature: Signature = KEY.sign(&der(SET, &[&attributes]));
    let signature = der(OCTETS, &[signature.to_der().as_bytes()]);
    let attributes = der(TAGGED, &[&attributes]);
    der(SEQUENCE, &[VERSION, KEY_ID, SHA256, &attributes, ECDSA_SHA256, &signature])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut encoded = vec![tag];
    if content.len() < 0x80 {
        encoded.push(content.len() as u8);
    } else {
        let length = content.len().to_be_bytes();
        let length = &length[content.len().leading_zeros() as usize / 8..];
        encoded.push(0x80 | length.len() as u8);
        encoded.extend_from_slice(length);
    }
    encoded.extend(content);
    encoded
}

/// The key of `samples/p256.cer`.
static KEY: LazyLock<SigningKey> =
    LazyLock::new(|| SigningKey::from_slice(&[7; 32]).expect("it is below the group's order"));
/// The subject key identifier of the sample certificates.
const KEY_ID: &[u8] = b"\x80\x04\x01\x02\x03\x04";

const OCTETS: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The constructed tag `[0]`.
const TAGGED: u8 = 0xa0;

const GRANTED: &[u8] = b"\x30\x03\x02\x01\x00";
const VERSION: &[u8] = b"\x02\x01\x03";
const SHA256: &[u8] = b"\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01";
const ECDSA_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const CONTENT_TYPE: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x03";
const MESSAGE_DIGEST: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x04";
const TST_INFO: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x01\x04";
const SIGNING_CERTIFICATE_V2: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x09\x10\x02\x2f";
