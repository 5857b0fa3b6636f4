//! Encrypted cookies that carry the handshake state between messages. Only the node can read or
//! modify them.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::session::Transcript;
use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::{SECOND, limits};

use crate::access::sessions::SessionFault;

/// Seals and opens cookies.
#[derive(Debug)]
pub(crate) struct Cookies(Option<LessSafeKey>);

/// The plaintext of a cookie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cookie {
    /// Number of messages so far: 2 after a call, 4 after a confirm.
    pub(crate) step: u8,
    /// The transcript hash at that step.
    pub(crate) transcript: Digest,
    pub(crate) persona: PublicKey,
    /// Creation time in microseconds since 1970.
    pub(crate) created: u64,
    /// Additional state for the next message.
    pub(crate) payload: Vec<u8>,
}

impl Cookies {
    /// Creates a random key for this process.
    ///
    /// A cookie is bound to a connection, which can't outlive the process. The key is therefore
    /// never stored, and no disk or backup can be used to forge a cookie.
    pub(crate) fn random() -> Result<Self, NoEntropy> {
        let mut secret = [0; 32];
        entropy::fill(&mut secret)?;
        Ok(Self::new(&secret))
    }

    fn new(secret: &[u8; 32]) -> Self {
        // Any 32 bytes are a valid key.
        Self(UnboundKey::new(&AES_256_GCM, secret).ok().map(LessSafeKey::new))
    }

    /// Seals a cookie for the connection with this exporter value.
    pub(crate) fn seal(&self, cookie: &Cookie, exporter: &[u8; 32]) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_LEN];
        aws_lc_rs::rand::fill(&mut nonce).ok()?;
        let mut text = Vec::with_capacity(HEADER_LEN + cookie.payload.len() + TAG_LEN);
        text.push(cookie.step);
        text.extend_from_slice(&cookie.created.to_be_bytes());
        text.extend_from_slice(&cookie.persona.0);
        text.extend_from_slice(&cookie.transcript.0);
        text.extend_from_slice(&cookie.payload);
        let aad = Aad::from(exporter);
        let unique = Nonce::assume_unique_for_key(nonce);
        self.0.as_ref()?.seal_in_place_append_tag(unique, aad, &mut text).ok()?;
        Some([&nonce[..], &text].concat())
    }

    /// [SES-10] Opens a cookie, rejecting one from another node, connection, persona or step.
    pub(crate) fn open(
        &self,
        sealed: Option<&[u8]>,
        exporter: &[u8; 32],
        persona: &PublicKey,
        step: u8,
        now: u64,
    ) -> Result<Cookie, SessionFault> {
        let invalid = SessionFault::Cookie;
        let (nonce, text) = sealed.ok_or(invalid)?.split_first_chunk().ok_or(invalid)?;
        let mut text = text.to_vec();
        let key = self.0.as_ref().ok_or(invalid)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let text = key.open_in_place(nonce, Aad::from(exporter), &mut text);
        let text: &[u8] = text.map_err(|_not_ours| invalid)?;
        let (&[cookie_step], text) = text.split_first_chunk().ok_or(invalid)?;
        let (created, text) = text.split_first_chunk().ok_or(invalid)?;
        let (cookie_persona, text) = text.split_first_chunk().ok_or(invalid)?;
        let (transcript, payload) = text.split_first_chunk().ok_or(invalid)?;
        if cookie_step != step || cookie_persona != &persona.0 {
            return Err(invalid);
        }
        // [SES-10] A cookie expires after `session-cookie-lifetime`.
        let created = u64::from_be_bytes(*created);
        if now.saturating_sub(created) >= limits::SESSION_COOKIE_LIFETIME * SECOND {
            return Err(SessionFault::CookieOld);
        }
        let transcript = Digest(*transcript);
        Ok(Cookie { step, transcript, persona: *persona, created, payload: payload.to_vec() })
    }
}

impl Cookie {
    pub(crate) const fn transcript(&self) -> Transcript {
        Transcript::resumed(self.step, self.transcript)
    }
}

/// Length of the fixed fields: step, time, persona and transcript.
const HEADER_LEN: usize = 1 + 8 + 32 + 32;
const TAG_LEN: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn cookie_is_bound_to_connection_persona_step_and_time() {
        // [SES-10]
        let cookies = Cookies::new(&[1; 32]);
        let persona = PublicKey([2; 32]);
        let transcript = Digest([3; 32]);
        let cookie = Cookie { step: 2, transcript, persona, created: 0, payload: vec![4] };
        let sealed = cookies.seal(&cookie, &[5; 32]).unwrap();
        let open = |cookies: &Cookies, sealed: &[u8], exporter, persona, step, now| {
            cookies.open(Some(sealed), &exporter, &persona, step, now)
        };
        assert_eq!(open(&cookies, &sealed, [5; 32], persona, 2, 0), Ok(cookie));
        let invalid = Err(SessionFault::Cookie);
        assert_eq!(open(&cookies, &sealed, [6; 32], persona, 2, 0), invalid);
        assert_eq!(open(&cookies, &sealed, [5; 32], PublicKey([9; 32]), 2, 0), invalid);
        assert_eq!(open(&cookies, &sealed, [5; 32], persona, 4, 0), invalid);
        assert_eq!(open(&Cookies::new(&[9; 32]), &sealed, [5; 32], persona, 2, 0), invalid);
        assert_eq!(open(&cookies, &sealed[1..], [5; 32], persona, 2, 0), invalid);
        assert_eq!(open(&cookies, b"x", [5; 32], persona, 2, 0), invalid);
        let end = limits::SESSION_COOKIE_LIFETIME * 1_000_000;
        assert!(open(&cookies, &sealed, [5; 32], persona, 2, end - 1).is_ok());
        assert_eq!(open(&cookies, &sealed, [5; 32], persona, 2, end), Err(SessionFault::CookieOld));
    }
}
