//! The text that an IRMA wallet signs (`cmtp-spec/spec/24-issuers.md`).

use std::fmt;

use cmtp_spec::tags;
use data_encoding::HEXLOWER;

use crate::hash::{LONG, Preimage};
use crate::key::PublicKey;
use crate::session::Parties;

/// The login text, which binds an IRMA signature to a node, a persona and a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginText {
    /// The node's root key.
    pub node: PublicKey,
    /// The persona that logs in.
    pub persona: PublicKey,
    /// The connection's code: eight groups of four hexadecimal digits.
    pub code: String,
}

impl LoginText {
    /// Returns the text of a login between these parties.
    pub fn new(parties: &Parties) -> Self {
        let mut image = Preimage::<LONG>::new(tags::IRMA_LOGIN);
        image.bytes(&parties.exporter);
        image.bytes(&parties.node.0);
        image.bytes(&parties.persona.0);
        let digest = image.digest();
        let groups: Vec<_> = digest.0.chunks(2).take(8).map(|it| HEXLOWER.encode(it)).collect();
        Self { node: parties.node, persona: parties.persona, code: groups.join(" ") }
    }

    /// Parses exactly the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let [_, node, _, persona, code] = text.splitn(5, '\n').collect::<Vec<_>>()[..] else {
            return None;
        };
        let code = code.strip_prefix("Code: ")?.to_owned();
        let parsed = Self { node: node.parse().ok()?, persona: persona.parse().ok()?, code };
        (parsed.to_string() == text).then_some(parsed)
    }
}

impl fmt::Display for LoginText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, persona, code } = self;
        write!(f, "I log in to the CMTP node\n{node}\nas\n{persona}\nCode: {code}")
    }
}
