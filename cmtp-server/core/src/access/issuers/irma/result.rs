//! Verification of an IRMA session's result.
//!
//! [ISS-24] A result MUST NOT be stored or logged, so no error quotes its signature, session token,
//! text or attribute values.

use cmtp_codec::PublicKey;
use cmtp_codec::session::LoginText;
use cmtp_codec::token::OutsideToken;
use cmtp_policy::Subject;
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

use super::Irma;
use crate::access::issuers::Attested;
use crate::access::issuers::claims::{
    check_size, check_times, display_claim, is_plain, wrong_issuer,
};
use crate::access::issuers::error::{IssuerError, IssuerRefusal};
use crate::config::{IrmaId, IrmaSettings};

/// The parts of the login text that a result must have. A node checks all of them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExpectedLogin {
    /// The node's root key.
    pub node: Option<PublicKey>,
    /// The persona.
    pub persona: Option<PublicKey>,
    /// The connection's code.
    pub code: Option<String>,
}

impl From<LoginText> for ExpectedLogin {
    fn from(LoginText { node, persona, code }: LoginText) -> Self {
        Self { node: Some(node), persona: Some(persona), code: Some(code) }
    }
}

/// [ISS-22] Verifies a result for each provider with its `iss`, and merges those that it satisfies.
/// `now` is in seconds since 1970.
pub(in crate::access::issuers) fn verify<'a>(
    providers: impl Iterator<Item = &'a Irma>,
    token: &OutsideToken<'_>,
    login: &ExpectedLogin,
    now: u64,
) -> Result<Attested, IssuerRefusal> {
    let (mut attested, mut error) = (None::<Attested>, None);
    for irma in providers.filter(|it| token.is_issued_by(&it.settings.iss)) {
        match irma.check(token, login, now).and_then(|()| irma.subject(token)) {
            Ok(subject) => {
                let grant_seconds = Some(irma.settings.grant_seconds);
                let providers = vec![irma.settings.name.clone()];
                attested.get_or_insert_default().merge(Attested {
                    users: Vec::new(),
                    fingerprints: Vec::new(),
                    subject,
                    grant_seconds,
                    providers,
                })?;
            }
            Err(rejection) => error = error.or(Some(rejection)),
        }
    }
    attested.ok_or_else(|| error.unwrap_or_else(|| wrong_issuer(token, "a trusted issuer")))
}

impl Irma {
    /// [ISS-21] Checks everything but the disclosed attributes.
    fn check(
        &self,
        token: &OutsideToken<'_>,
        login: &ExpectedLogin,
        now: u64,
    ) -> Result<(), IssuerRefusal> {
        if token.algorithm != "RS256" {
            return Err(IssuerError::Algorithm.with_detail(&token.algorithm));
        }
        let signature = BASE64URL_NOPAD.decode(token.signature.as_bytes()).unwrap_or_default();
        let verified = self.key.verify_sig(token.signed.as_bytes(), &signature);
        verified.map_err(|_unspecified| IssuerError::Signature)?;
        check_times(&token.claims, limits::OUTSIDE_AGE, now)?;
        // The server signs a result in every state, even before a wallet has connected.
        for (name, expected, error) in [
            ("sub", "signing_result", IssuerError::IrmaKind),
            ("status", "DONE", IssuerError::IrmaStatus),
            ("proofStatus", "VALID", IssuerError::IrmaProof),
        ] {
            let claim = token.claims.get(name);
            if claim.and_then(Value::as_str) != Some(expected) {
                return Err(error.with_detail(format_args!("{name} is {}", display_claim(claim))));
            }
        }
        let signature = token.claims.get("signature").unwrap_or(&Value::Null);
        check_one_card(signature)?;
        let text = signature["message"]
            .as_str()
            .and_then(LoginText::parse)
            .ok_or(IssuerError::IrmaText)?;
        if login.node.is_some_and(|node| node != text.node) {
            return Err(IssuerError::IrmaNode.into());
        }
        if login.persona.is_some_and(|persona| persona != text.persona) {
            return Err(IssuerError::IrmaPersona.into());
        }
        if login.code.as_ref().is_some_and(|code| *code != text.code) {
            return Err(IssuerError::IrmaConnection.into());
        }
        Ok(())
    }

    fn subject(&self, token: &OutsideToken<'_>) -> Result<Subject, IssuerRefusal> {
        let lists = token.claims.get("disclosed").and_then(Value::as_array).into_iter().flatten();
        let disclosed: Vec<&Value> = lists.filter_map(Value::as_array).flatten().collect();
        let (settings, mut subject) = (&self.settings, Subject::default());
        for (group, id) in &settings.groups {
            // An attribute of a credential also proves that the user holds the credential.
            let is_implied = id.attribute.is_none()
                && settings
                    .ids()
                    .any(|it| it.credential == id.credential && it.attribute.is_some());
            if !is_implied {
                disclosed_value(&disclosed, id, settings)?;
            }
            subject.groups.insert(format!("{}/{group}", settings.name));
        }
        for (attribute, id) in &settings.attributes {
            let value = disclosed_value(&disclosed, id, settings)?;
            if !is_plain(value) || value.len() as u64 > limits::ATTRIBUTE_MAX {
                let detail = format_args!("{id} is empty, too long, or has control characters");
                return Err(IssuerError::IrmaAttribute.with_detail(detail));
            }
            subject.attributes.insert(attribute.clone(), value.to_owned());
        }
        check_size(&subject)?;
        Ok(subject)
    }
}

/// [ISS-22] Checks that the attributes of each requested item come from one card. The server does
/// not, so a modified wallet could combine the university of one card with the level of another.
fn check_one_card(signature: &Value) -> Result<(), IssuerRefusal> {
    let is_one_card = |item: &Value| {
        item.as_array().is_some_and(|all| all.iter().all(|it| it["cred"] == item[0]["cred"]))
    };
    match signature["indices"].as_array() {
        Some(items) if items.iter().all(is_one_card) => Ok(()),
        _ => Err(IssuerError::IrmaAttribute
            .with_detail("one credential's attributes come from several cards")),
    }
}

/// [ISS-22] Returns the value of `id`, which MUST be there exactly once, and be `PRESENT`.
fn disclosed_value<'a>(
    disclosed: &[&'a Value],
    id: &IrmaId,
    settings: &IrmaSettings,
) -> Result<&'a str, IssuerRefusal> {
    let name = id.id();
    let error =
        |fault: &str| IssuerError::IrmaAttribute.with_detail(format_args!("{name} {fault}"));
    let mut found = disclosed.iter().filter(|it| it["id"] == *name);
    let item = found.next().ok_or_else(|| error("is missing"))?;
    if found.next().is_some() {
        return Err(error("is there twice"));
    }
    if item["status"] != "PRESENT" {
        return Err(error(&format!("has the status {}", item["status"])));
    }
    // The server adds a time if the proof is older than it tolerates.
    let is_current = item["notrevoked"] == true && item["notrevokedbefore"].is_null();
    if settings.is_revocable(id) && !is_current {
        return Err(error("has no current proof of non-revocation"));
    }
    let value = item["rawvalue"].as_str().ok_or_else(|| error("has no value"))?;
    if id.value.as_ref().is_some_and(|required| required != value) {
        return Err(error("has another value"));
    }
    Ok(value)
}
