//! `cmtpd issuer`.

mod irma;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use clap::{Args, Subcommand};
use cmtp_base::clock;
use cmtp_client::outside_nonce;
use cmtp_client::policy::Subject;
use cmtp_codec::PublicKey;
use cmtp_server::{Binding, Config, IssuerRefusal, IssuerSettings};
use cmtp_server_core::access::issuers::{IssuerCheck, ListedJwk};
use cmtp_spec::limits;
use serde_json::{Value, json};

use crate::output::{Output, print_json};
use crate::terminal::{note, print_line};

/// Inspect the identity providers, OpenID Connect or IRMA, that supply groups and attributes.
///
///   cmtpd issuer check corp --config /etc/cmtpd.toml
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Issuer {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Check(Check),
}

/// Fetch and list an identity provider's keys, and optionally verify a token.
///
/// The keys are fetched as the node would fetch them, but the node is not contacted and need not be
/// running. A key that is skipped is listed with the reason. `iss` is compared with the provider's
/// discovery document, if the host of the keys has one.
///
/// A token is verified at the current time, and a rejection gives the full reason. Its nonce is
/// checked only with --persona, which also prints the nonce that the persona must request from the
/// provider. The rules are those of a login, or with `door = true` those of a shared door. With `https`,
/// the token must also name a user. The token is read from a file or standard input, because other
/// users of this machine can see the command line.
///
/// For an IRMA provider, the command checks that the server has the configured key, accepts the
/// node's requests, and rejects unsigned ones. With --token, it verifies a session's result instead.
///
///   cmtpd issuer check corp --config /etc/cmtpd.toml
///   cmtpd issuer check corp --config /etc/cmtpd.toml --token token.jwt --persona did:key:z6Mk…
///   get-token | cmtpd issuer check corp --config /etc/cmtpd.toml --token - --json | jq .subject.groups
///
/// Exit codes: 0 on success; 1 if the keys can't be fetched, no key is usable, iss is wrong, an IRMA server
/// fails a check, or the token is rejected; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Check {
    /// Name of the identity provider, from its issuer table in the configuration file.
    name: String,
    /// Configuration file of the node.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Verify the token in this file; - reads standard input.
    #[arg(long, value_name = "FILE")]
    token: Option<PathBuf>,
    /// DID of the persona that presents the token, as printed by `cmtp id show`.
    #[arg(long, value_name = "DID")]
    persona: Option<PublicKey>,
    /// Code of an IRMA login, as printed by `cmtp login`.
    #[arg(long, value_name = "CODE", requires = "token")]
    code: Option<String>,
    #[command(flatten)]
    output: Output,
}

impl Issuer {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Check(check) => check.run(),
        }
    }
}

impl Check {
    fn run(self) -> anyhow::Result<()> {
        let config = Config::from_file(&self.config)?;
        if let Some(settings) = config.irma.iter().find(|irma| irma.name == self.name) {
            return self.run_irma(&config, settings);
        }
        let settings = self.settings(&config)?;
        let token = self.token.as_deref().map(read_token).transpose()?;
        let name = &settings.name;
        let issuer = IssuerCheck::new(settings)
            .with_context(|| format!("issuer {name:?}, {}", settings.jwks))?
            .with_options(config.issuer_options.get(name).cloned().unwrap_or_default());
        let now = clock::now();
        let verified = token.as_ref().map(|token| issuer.judge(token, self.persona.as_ref(), now));
        let has_device_flow = config.device_flows.contains_key(name);
        let is_for_door = token.as_ref().map(|it| issuer.is_for_door(it, has_device_flow, now));
        let is_valid = is_for_door == Some(true) || matches!(verified, Some(Ok(_)));
        let token = token.filter(|_| is_valid);
        let user = token.as_ref().and_then(|it| issuer.user(it));
        let no_user = token.and_then(|it| issuer.check_user(&it).err());
        if self.output.is_json() {
            let mut json = self.to_json(settings, issuer.keys(), verified.as_ref());
            (json["user"], json["door"]) = (json!(user), json!(is_for_door));
            print_json(&json)?;
        } else {
            self.print(settings, issuer.keys(), verified.as_ref())?;
            if let Some(user) = user {
                print_line(format_args!("  user {user}"))?;
            }
        }
        match verified {
            Some(Err(rejection)) if is_valid => {
                bail!("a shared door accepts the token, but a login rejects it: {rejection}")
            }
            Some(Err(rejection)) => Err(anyhow!("the token is rejected: {rejection}")),
            None if issuer.keys().iter().all(|key| key.trouble.is_some()) => {
                bail!("issuer {name:?} has no usable key, so all of its tokens are rejected")
            }
            None => check_discovery(settings, &issuer),
            Some(Ok(_)) => match no_user {
                Some(cause) if config.https.is_some() => {
                    bail!("a login accepts the token, but the gateway rejects it: {cause}")
                }
                Some(cause) => {
                    note(format_args!("warning: only a login accepts the token: {cause}"));
                    Ok(())
                }
                None => Ok(()),
            },
        }
    }

    fn settings<'a>(&self, config: &'a Config) -> anyhow::Result<&'a IssuerSettings> {
        config.issuers.iter().find(|issuer| issuer.name == self.name).with_context(|| {
            let irma = config.irma.iter().map(|irma| irma.name.as_str());
            let names: Vec<_> =
                config.issuers.iter().map(|it| it.name.as_str()).chain(irma).collect();
            let known = match names.as_slice() {
                [] => "no [[issuer]]".to_owned(),
                names => names.join(", "),
            };
            format!("{} has no issuer {:?}; it has {known}", self.config.display(), self.name)
        })
    }

    /// Returns the nonce that the persona must request, if the provider's tokens are bound by one.
    fn nonce(&self, settings: &IssuerSettings) -> Option<String> {
        let persona = self.persona.filter(|_| settings.bind == Binding::Nonce)?;
        Some(outside_nonce(&persona))
    }

    fn print(
        &self,
        settings: &IssuerSettings,
        keys: &[ListedJwk],
        verified: Option<&Result<Subject, IssuerRefusal>>,
    ) -> anyhow::Result<()> {
        print_line(format_args!(
            "issuer {}: {} from {}",
            settings.name,
            crate::amounts::count(keys.len(), "key", "keys"),
            settings.jwks
        ))?;
        for key in keys {
            let kid = key.kid.as_deref().map_or("without kid".to_owned(), |kid| format!("{kid:?}"));
            let algorithm = key.algorithm.as_deref().map(|it| format!(" {it}")).unwrap_or_default();
            match key.trouble {
                None => print_line(format_args!("  key {kid} {}{algorithm}", key.kind))?,
                Some(trouble) => {
                    print_line(format_args!("  key {kid} {} is skipped: {trouble}", key.kind))?
                }
            }
        }
        if let Some(nonce) = self.nonce(settings) {
            print_line(format_args!("nonce to request: {nonce}"))?;
        }
        let Some(Ok(subject)) = verified else { return Ok(()) };
        print_line("the token is valid")?;
        if settings.bind == Binding::Nonce && self.persona.is_none() {
            print_line("  its nonce was not checked; pass --persona DID to check it")?;
        }
        if let Some(claim) = settings.groups.as_ref().filter(|_| subject.groups.is_empty()) {
            print_line(format_args!("  no group: the claim {claim} is missing or empty"))?;
        }
        print_subject(subject)
    }

    fn to_json(
        &self,
        settings: &IssuerSettings,
        keys: &[ListedJwk],
        verified: Option<&Result<Subject, IssuerRefusal>>,
    ) -> Value {
        let key = |key: &ListedJwk| {
            let trouble = key.trouble.map(|trouble| trouble.to_string());
            json!({ "kid": key.kid, "kind": key.kind, "alg": key.algorithm, "trouble": trouble })
        };
        let rejection = verified.and_then(|verified| verified.as_ref().err());
        json!({
            "issuer": settings.name,
            "jwks": settings.jwks.to_string(),
            "keys": keys.iter().map(key).collect::<Vec<_>>(),
            "nonce": self.nonce(settings),
            "good": verified.map(Result::is_ok),
            "subject": verified.and_then(|verified| verified.as_ref().ok()),
            "refusal": rejection.map(rejection_json),
        })
    }
}

/// Compares `iss` with the provider's own statement, and says what remains unchecked.
fn check_discovery(settings: &IssuerSettings, issuer: &IssuerCheck) -> anyhow::Result<()> {
    let unchecked = match issuer.discovered_issuer() {
        Some(own) if own != settings.iss => {
            bail!("the provider calls itself {own:?}, but iss is {:?}; change iss", settings.iss)
        }
        Some(_) => "audience and the claims",
        None => "iss, audience and the claims",
    };
    note(format_args!("not checked: {unchecked}; pass a token with --token to check them"));
    Ok(())
}

fn print_subject(subject: &Subject) -> anyhow::Result<()> {
    for group in &subject.groups {
        print_line(format_args!("  group {group}"))?;
    }
    for (attribute, value) in &subject.attributes {
        print_line(format_args!("  {attribute} = {value:?}"))?;
    }
    Ok(())
}

fn rejection_json(rejection: &IssuerRefusal) -> Value {
    let IssuerRefusal { error, detail } = rejection;
    json!({ "word": error.word(), "reason": error.to_string(), "detail": detail })
}

/// Reads a token and trims white space. Reads only enough of an oversized token to reject it.
fn read_token(path: &Path) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let max = limits::OUTSIDE_TOKEN_MAX * 2;
    let read = if path == Path::new("-") {
        io::stdin().take(max).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(max).read_to_end(&mut bytes))
    };
    read.with_context(|| format!("--token {}", path.display()))?;
    let text =
        cmtp_client::text::decode(&bytes).with_context(|| format!("--token {}", path.display()))?;
    Ok(cmtp_client::text::value(&text).to_owned())
}
