//! The options that every command which calls a node shares: persona, token and pinned DID.

use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use cmtp_base::clock;
use cmtp_client::https::{HttpsNode, HttpsUrl};
use cmtp_client::{Caller, CallerOptions, FromHomeError, Home, Identity, Token};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;

use crate::exit::{Failure, Outcome};
use crate::terminal::{self, say};
use crate::{did_web, https, unlocked, writes};

/// The `--as` option.
#[derive(Args)]
pub(crate) struct PersonaArgs {
    /// Persona to act as, instead of the default one (see `cmtp id list`).
    #[arg(long = "as", value_name = "NAME", env = "CMTP_PERSONA")]
    persona: Option<String>,
}

impl PersonaArgs {
    /// Loads the persona. Returns `None` if there is no identity and no persona was named.
    pub(crate) fn load(&self, home: &Home) -> anyhow::Result<Option<Identity>> {
        load_persona(home, self.name())
    }

    fn name(&self) -> Option<&str> {
        // `CMTP_PERSONA= cmtp call …` selects the default persona.
        self.persona.as_deref().filter(|name| !name.is_empty())
    }
}

/// The options for calling a node.
#[derive(Args)]
pub(crate) struct CallerArgs {
    #[command(flatten)]
    persona: PersonaArgs,
    /// Token from `cmtpd grant`, or @FILE to read it from a file and reload it when it changes; an
    /// empty value means no token. For an https:// URL, the token is an API key or a JWT, and
    /// CMTP_TOKEN is ignored.
    #[arg(long, env = "CMTP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// DID that the node must have, such as did:key:z6Mk… or did:web:example.com, or the ID of its fleet
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pub(crate) pin: Option<Pin>,
    /// If the node requires a session, open one without prompting and retry.
    #[arg(long)]
    pub(crate) login: bool,
}

impl CallerArgs {
    /// Returns the pinned node or fleet.
    pub(crate) const fn pin(&self) -> Option<Pin> {
        self.pin
    }

    /// Opens the listener at `url`.
    pub(crate) async fn open_https(&self, url: &HttpsUrl) -> Outcome<HttpsNode> {
        if self.login || is_given("--as") {
            return Err(Failure::usage(anyhow!(
                "--login and --as need a cmtp:// URL; over HTTPS, pass an API key with --token"
            )));
        }
        // Any host in a link would get the variable's token.
        https::open(url, self.token.clone().filter(|_| is_given("--token")), self.pin).await
    }

    /// Loads the identity and the token. Without a stored identity, generates an ephemeral one.
    pub(crate) fn caller(&self) -> anyhow::Result<Caller> {
        let mut options = options();
        options.persona = self.persona.name().map(str::to_owned);
        // `CMTP_TOKEN= cmtp call …` overrides an exported token with none.
        options.token = Some(self.token.clone().unwrap_or_default());
        options.login = self.login;
        Caller::new(options).map_err(|error| match error {
            // Their own messages name `CMTP_TOKEN`.
            FromHomeError::TokenFile(error) => anyhow!(error).context("the token"),
            FromHomeError::Token(error) => anyhow!(error).context("the token"),
            FromHomeError::Identity(error) => anyhow::Error::from_boxed(error),
            error => error.into(),
        })
    }
}

/// Returns whether the command line has an option, whose value could also come from a variable.
fn is_given(option: &str) -> bool {
    let all = Vec::from_iter(std::env::args_os());
    // Only a body may look like an option.
    let own = all
        .windows(2)
        .filter(|it| !["-d", "--data", "--data-raw"].iter().any(|name| it[0] == *name))
        .map(|it| &it[1]);
    own.take_while(|it| *it != "--")
        .any(|it| it.to_string_lossy().split('=').next() == Some(option))
}

/// Creates an ephemeral caller that shares the known nodes of `home`.
pub(crate) fn anonymous(home: &Home) -> anyhow::Result<Caller> {
    let mut options = options();
    options.home = Some(home.clone());
    options.token = Some(String::new());
    options.ignores_identity = true;
    Ok(Caller::new(options)?)
}

/// Returns the options by which the command differs from the library: it can ask and tell its user.
fn options() -> CallerOptions {
    let mut options = CallerOptions::default();
    options.allows_anonymous = true;
    options.load_identity = Some(|home, name| Ok(load_persona(home, name)?));
    options.confirm_node = Some(|address, node| {
        terminal::confirm(&format!(
            "The node at {address} is unknown.\nIts DID is {node}.\nTrust it from now on?"
        ))
    });
    options.notify = Some(|notice| say!("cmtp: {notice}"));
    options.inform = options.notify;
    options.write_observer = writes::observer();
    options
}

fn load_persona(home: &Home, name: Option<&str>) -> anyhow::Result<Option<Identity>> {
    match unlocked::persona_keys(home)? {
        Some(keys) => Ok(Some(keys.identity(name)?)),
        None if name.is_some() => bail!("no identity yet; create one: cmtp id new"),
        None => Ok(None),
    }
}

/// Guesses why `node` rejected the token. This is only a hint: the token is not verified here.
pub(crate) fn token_fault(caller: &Caller, node: Option<PublicKey>) -> Option<String> {
    let token = Token::new(&caller.token()?).ok()?;
    let Some(subject) = token.unverified_subject() else {
        return Some(
            "the value of --token or CMTP_TOKEN is not a token; use the output of `cmtpd \
             grant`"
                .to_owned(),
        );
    };
    let did = caller.identity().did().to_string();
    if subject != did {
        let subject = terminal::printable(&subject);
        return Some(format!(
            "the token was granted to {subject}, and you are {did}; request a token for your \
             DID, or select the other persona with --as"
        ));
    }
    let node = node.map(|node| node.to_string())?;
    let issuer = token.unverified_issuer()?;
    if issuer != node {
        let issuer = terminal::printable(&issuer);
        return Some(format!(
            "the token is from the node {issuer}, and you called {node}; run `cmtpd grant` \
             with that node's data directory (--data or --config)"
        ));
    }
    let ago = clock::now_seconds().checked_sub(token.unverified_expiry()?)?;
    Some(format!("the token expired {ago} s ago"))
}

/// Idle timeout for commands that retry.
///
/// A killed node sends nothing, and the default timeout would use up a third of the retry period.
/// This one still leaves time for four PINGs.
pub(crate) const RETRY_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
