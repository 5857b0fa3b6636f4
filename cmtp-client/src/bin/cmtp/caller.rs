//! The options that every command which calls a node shares: persona, token and pinned DID.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use clap::Args;
use cmtp_client::session::{Login, Sessions};
use cmtp_client::{Client, ClientConfig, Home, HomeError, Identity, Keyring, KnownLogs, Token};
use cmtp_codec::PublicKey;
use cmtp_spec::limits;

use crate::did_web;
use crate::exit::{Failure, Outcome};
use crate::terminal::{self, say};
use crate::unlocked;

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
        let name = self.name();
        match unlocked::persona_keys(home)? {
            Some(keys) => Ok(Some(keys.identity(name)?)),
            None if name.is_some() => bail!("no identity yet; create one: cmtp id new"),
            None => Ok(None),
        }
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
    /// Token from `cmtpd grant`, or @FILE to follow the token in a file; an empty value means no
    /// token.
    #[arg(long, env = "CMTP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// DID that the node must have, such as did:key:z6Mk… or did:web:example.com
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin)]
    pub(crate) pin: Option<PublicKey>,
    /// If the node requires a session, open one without prompting and retry.
    #[arg(long)]
    pub(crate) login: bool,
}

impl CallerArgs {
    /// Loads the identity and the token. Without a stored identity, generates an ephemeral one.
    pub(crate) fn caller(&self) -> anyhow::Result<Caller> {
        let home = match Home::from_env() {
            Err(HomeError::Nowhere) => None,
            home => Some(home?),
        };
        let account = Keyring::service_account()?;
        let stored = match &account {
            Some(account) => Some(account.identity(self.persona.name()).context("CMTP_IDENTITY")?),
            None => home.as_ref().map(|home| self.persona.load(home)).transpose()?.flatten(),
        };
        // `CMTP_TOKEN= cmtp call …` overrides an exported token with none.
        let token = self.token.as_deref().filter(|token| !token.is_empty());
        let token_file = token.and_then(|token| token.strip_prefix('@')).map(PathBuf::from);
        let token = token.map(Token::given).transpose().context("the token")?;
        match stored {
            Some(identity) => {
                let identity = Arc::new(identity);
                let logs = |home| Arc::new(KnownLogs::in_home(home, Arc::clone(&identity)));
                let sessions = match (&account, &home) {
                    (None, Some(home)) => Sessions::in_home(home, Arc::clone(&identity)),
                    _ => Sessions::of_service_account(home.as_ref(), Arc::clone(&identity)),
                };
                // [SES-19] Setting CMTP_IDENTITY is the user's approval of logins.
                let (logs_in, recovery) = (self.login || account.is_some(), identity.recovery());
                Ok(Caller {
                    logs: home.as_ref().map(logs).unwrap_or_default(),
                    sessions: Arc::new(sessions),
                    login: logs_in.then(|| Login { recovery, ..Login::default() }),
                    home,
                    identity,
                    token,
                    token_file,
                    is_stored: true,
                })
            }
            None => {
                let identity = Arc::new(Identity::ephemeral()?);
                if token.is_some() {
                    say!("cmtp: no identity, so the token can't be used; create one: cmtp id new");
                }
                // An ephemeral identity can't resume a session, so nothing is stored.
                let (logs, sessions) = Default::default();
                let login = self.login.then(Login::default);
                let (token, token_file, is_stored) = (None, None, false);
                Ok(Caller { logs, sessions, login, home, identity, token, token_file, is_stored })
            }
        }
    }
}

/// An identity and its credentials.
pub(crate) struct Caller {
    pub(crate) home: Option<Home>,
    pub(crate) identity: Arc<Identity>,
    /// The last checkpoint that this persona saw of each node's log.
    pub(crate) logs: Arc<KnownLogs>,
    pub(crate) sessions: Arc<Sessions>,
    login: Option<Login>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    /// Whether the identity is stored, rather than ephemeral.
    pub(crate) is_stored: bool,
}

impl Caller {
    /// Creates an ephemeral caller that shares the known nodes of `home`.
    pub(crate) fn anonymous(home: &Home) -> anyhow::Result<Self> {
        Ok(Self {
            home: Some(home.clone()),
            identity: Arc::new(Identity::ephemeral()?),
            logs: Arc::default(),
            sessions: Arc::default(),
            login: None,
            token: None,
            token_file: None,
            is_stored: false,
        })
    }

    /// Creates a client that treats a node as lost after `idle_timeout` of silence.
    pub(crate) fn client(&self, idle_timeout: Option<Duration>) -> Outcome<Client> {
        let config = ClientConfig {
            token: self.token.clone(),
            logs: Arc::clone(&self.logs),
            sessions: Arc::clone(&self.sessions),
            login: self.login.clone(),
            // A node may return any body that it accepts.
            body_max: limits::BODY_CEILING,
            answer_max: 2 * limits::BODY_CEILING,
            ..ClientConfig::new(Arc::clone(&self.identity))
        };
        let config = match idle_timeout {
            Some(idle_timeout) => ClientConfig { idle_timeout, ..config },
            None => config,
        };
        let client = Client::new(config).map_err(Failure::usage)?;
        Ok(match &self.token_file {
            Some(path) => client.with_token_file(path),
            None => client,
        })
    }

    /// Whether an earlier checkpoint of `node`'s log is stored.
    pub(crate) fn knows_log(&self, node: Option<PublicKey>) -> bool {
        // An unreadable file is reported later, when the checkpoints are compared.
        node.is_some_and(|node| self.logs.last(&node).is_ok_and(|known| known.is_some()))
    }

    /// Whether a token was given.
    pub(crate) const fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Guesses why `node` rejected the token. This is only a hint: the token is not verified here.
    pub(crate) fn token_fault(&self, node: Option<PublicKey>) -> Option<String> {
        // Reading a pipe again could block.
        let file = self.token_file.as_ref().filter(|path| path.is_file());
        let newest = file.and_then(|path| Token::given(&format!("@{}", path.display())).ok());
        let token = Token::new(newest.as_deref().or(self.token.as_deref())?).ok()?;
        let Some(subject) = token.unverified_subject() else {
            return Some(
                "the value of --token or CMTP_TOKEN is not a token; use the output of `cmtpd \
                 grant`"
                    .to_owned(),
            );
        };
        let did = self.identity.did().to_string();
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
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
        let ago = now.checked_sub(token.unverified_expiry()?)?;
        Some(format!("the token expired {ago} s ago"))
    }
}

/// Idle timeout for commands that retry.
///
/// A killed node sends nothing, and the default timeout would use up a third of the retry period.
/// This one still leaves time for four PINGs.
pub(crate) const RETRY_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
