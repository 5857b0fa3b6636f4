//! Session storage.

use std::collections::HashMap;
use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cmtp_base::clock::{self, Micros};
use cmtp_codec::PublicKey;
use cmtp_codec::session::{GrantName, ScopeTexts};
use cmtp_spec::{SECOND, Status, limits};
use serde::{Deserialize, Serialize};

use crate::home::{Home, HomeLock, storage};
use crate::identity::Identity;
use crate::identity::token::Token;
use crate::session::{FleetApproval, LoginError};

/// A persona's grant at a node, with its latest token.
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// The token to send with requests.
    pub token: Token,
    /// The grant that the token belongs to.
    pub grant: GrantName,
    /// The grant's expiry (exclusive) on the node's clock, in seconds since 1970.
    pub ends: u64,
    /// The midpoint of the token's lifetime on the local clock, in microseconds since 1970.
    pub renew_at: u64,
    /// The user's consent to log in again automatically when the session expires, if given.
    pub again: Option<Again>,
    /// Set if the node is in a fleet.
    pub fleet: Option<FleetApproval>,
}

/// Advance consent to open a new session without prompting the user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Again {
    /// The maximum scope to request. `None` accepts everything that the node offers.
    pub scope: Option<ScopeTexts>,
}

impl Session {
    /// Creates a session from a newly issued token. Returns `None` if the token is malformed.
    pub(crate) fn begin(token: &str, grant: GrantName, ends: u64) -> Option<Self> {
        let token = Token::new(token).ok()?;
        let half_lifetime = half_lifetime(token.unverified_begin()?, token.unverified_expiry()?)?;
        let renew_at = clock::now().saturating_add(half_lifetime);
        Some(Self { token, grant, ends, renew_at, again: None, fleet: None })
    }

    /// Returns how far the node's clock was ahead when the token arrived, in microseconds. The
    /// value comes from `iat`, so it is accurate to one second.
    pub(crate) fn clock_ahead(&self) -> i64 {
        let offset = || {
            let (begin, end) = (self.token.unverified_begin()?, self.token.unverified_expiry()?);
            let received_at = self.renew_at.checked_sub(half_lifetime(begin, end)?)?;
            Some(difference(begin.checked_mul(SECOND)?, received_at))
        };
        offset().unwrap_or_default()
    }

    /// Returns whether the grant has expired, by the local clock.
    pub fn is_over(&self) -> bool {
        clock::now_seconds() >= self.ends
    }

    /// Returns whether the token is due for renewal.
    pub(crate) fn is_due(&self) -> bool {
        clock::now() >= self.renew_at
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("grant", &self.grant).field("ends", &self.ends).finish()
    }
}

/// The sessions of one persona, by node.
///
/// They are stored in the `sessions` directory of a [`Home`], or only in memory by default.
///
/// [IDY-8] The file names reveal neither the persona nor the node.
#[derive(Debug, Default)]
pub struct Sessions {
    store: Option<SessionStore>,
    open: Mutex<HashMap<PublicKey, Session>>,
    /// Each node's clock offset in microseconds, as reported to this persona. An offset is used
    /// only for requests to that node, which could otherwise use it to link the personas of a
    /// device.
    clocks: Mutex<HashMap<PublicKey, i64>>,
    /// Whether the persona's other machines use the same sessions.
    is_shared: bool,
    /// The status and message of the latest automatic login, if the node rejected it.
    rejection: Mutex<Option<(Status, String)>>,
}

/// The on-disk store for one persona's sessions.
#[derive(Debug)]
struct SessionStore {
    home: Home,
    persona: Arc<Identity>,
}

/// The content of a session file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct SessionFile {
    token: String,
    grant: GrantName,
    ends: u64,
    renew_at: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    again: Option<Again>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fleet: Option<FleetApproval>,
}

impl Sessions {
    /// Opens the sessions of `persona` in `home`.
    pub fn in_home(home: &Home, persona: Arc<Identity>) -> Self {
        let store = Some(SessionStore { home: home.clone(), persona });
        Self { store, ..Self::default() }
    }

    /// Opens the sessions of a service account, in `home` if that is writable and in memory
    /// otherwise.
    ///
    /// An automatic login then joins a session that the persona already has on another machine,
    /// so that jobs in fresh containers do not each leave one behind.
    #[cfg_attr(not(feature = "keyring"), expect(dead_code, reason = "only `Caller` uses it"))]
    pub(crate) fn of_service_account(home: Option<&Home>, persona: Arc<Identity>) -> Self {
        let home = home.filter(|home| home.lock().is_ok());
        let store = home.map(|home| SessionStore { home: home.clone(), persona });
        Self { store, is_shared: true, ..Self::default() }
    }

    /// Returns the status and message with which a node rejected the latest automatic login.
    ///
    /// The call that needed the login fails with 401 or 511, which does not give this reason.
    pub fn login_rejection(&self) -> Option<(Status, String)> {
        self.rejection.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the error of an automatic login, or `None` after a success.
    pub(crate) fn note_login(&self, error: Option<&LoginError>) {
        *self.rejection.lock().unwrap_or_else(PoisonError::into_inner) = match error {
            Some(LoginError::Refused { status, detail }) => {
                Some((*status, detail.clone().unwrap_or_default()))
            }
            _ => None,
        };
    }

    pub(crate) const fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Estimates the time on `node`'s clock at the local time `now`, in microseconds since 1970.
    pub(crate) fn node_time(&self, node: &PublicKey, now: u64) -> u64 {
        let known = self.clocks().get(node).copied();
        let ahead = known.unwrap_or_else(|| {
            // Ignore an unreadable session here. The error is reported when the session is used.
            let session = self.find(node).ok().flatten();
            self.note_clock(node, session.map_or(0, |session| session.clock_ahead()))
        });
        now.saturating_add_signed(ahead)
    }

    /// Records how far `node`'s clock is ahead, and returns the offset that will be applied.
    pub(crate) fn note_clock(&self, node: &PublicKey, ahead: i64) -> i64 {
        // [IDY-11] Ignore an offset above half of `id-window`, because the clock may have been
        // corrected since.
        let counts = ahead.unsigned_abs() <= limits::ID_WINDOW * SECOND / 2;
        let ahead = if counts { ahead } else { 0 };
        self.clocks().insert(*node, ahead);
        ahead
    }

    fn clocks(&self) -> MutexGuard<'_, HashMap<PublicKey, i64>> {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the session at `node`, if any.
    ///
    /// # Errors
    /// [`SessionsError`] if the session file can't be read or is malformed.
    pub fn find(&self, node: &PublicKey) -> Result<Option<Session>, SessionsError> {
        match &self.store {
            None => Ok(self.open().get(node).cloned()),
            // Another machine may write to a home that is read-only here.
            Some(store) => {
                let both = store.find(node)?.into_iter().chain(self.open().get(node).cloned());
                Ok(both.max_by_key(|session| session.renew_at))
            }
        }
    }

    /// Returns all sessions with their nodes.
    ///
    /// # Errors
    /// [`SessionsError`] if the directory can't be read.
    pub fn all(&self) -> Result<Vec<(PublicKey, Session)>, SessionsError> {
        let mut all = match &self.store {
            None => self.open().iter().map(|(node, it)| (*node, it.clone())).collect(),
            Some(store) => store.all()?,
        };
        all.sort_unstable_by_key(|(node, _)| *node);
        Ok(all)
    }

    /// Stores a session and replaces any previous one at `node`.
    ///
    /// # Errors
    /// [`SessionsError`] if the session file can't be written.
    pub fn keep(&self, node: &PublicKey, session: Session) -> Result<(), SessionsError> {
        let _lock = self.lock()?;
        self.write(node, session)
    }

    /// Holds a session in memory that could not be stored, if the home is read-only. Returns whether it is.
    pub(crate) fn hold_if_read_only(&self, node: &PublicKey, session: Session) -> bool {
        let is_read_only = self.store.as_ref().is_some_and(|store| store.home.is_read_only());
        if is_read_only {
            self.open().insert(*node, session);
        }
        is_read_only
    }

    fn write(&self, node: &PublicKey, session: Session) -> Result<(), SessionsError> {
        let Some(store) = &self.store else {
            self.open().insert(*node, session);
            return Ok(());
        };
        let path = store.path(node);
        let file = SessionFile {
            token: String::from_utf8_lossy(session.token.as_bytes()).into_owned(),
            grant: session.grant,
            ends: session.ends,
            renew_at: session.renew_at,
            again: session.again,
            fleet: session.fleet,
        };
        let written = Home::new(store.directory()).create().and_then(|()| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let text = serde_json::to_string(&file)? + "\n";
            let text = store.persona.seal_file(&name, text).map_err(io::Error::other)?;
            storage::write(&path, &text)
        });
        written.map_err(|source| SessionsError::Io { path, source })
    }

    /// Stores a renewed session, unless it was removed or replaced in the meantime.
    ///
    /// # Errors
    /// [`SessionsError`] if the session file can't be read or written.
    pub fn keep_renewed(&self, node: &PublicKey, renewed: Session) -> Result<(), SessionsError> {
        // Another process may be removing the session.
        let _lock = self.lock()?;
        match self.find(node)? {
            Some(stored) if stored.grant == renewed.grant => {
                self.write(node, Session { again: stored.again, ..renewed })
            }
            _ => Ok(()),
        }
    }

    /// Removes the session at `node`, if any.
    ///
    /// # Errors
    /// [`SessionsError`] if the session file can't be removed.
    pub fn forget(&self, node: &PublicKey) -> Result<(), SessionsError> {
        let _lock = self.lock()?;
        self.open().remove(node);
        let Some(store) = &self.store else { return Ok(()) };
        let path = store.path(node);
        match storage::remove(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(SessionsError::Io { path, source: error })
            }
            _ => Ok(()),
        }
    }

    /// Locks the files against other processes.
    fn lock(&self) -> Result<Option<HomeLock>, SessionsError> {
        let Some(store) = &self.store else { return Ok(None) };
        let lock = store.home.lock();
        lock.map(Some).map_err(|source| SessionsError::Io { path: store.directory(), source })
    }

    fn open(&self) -> MutexGuard<'_, HashMap<PublicKey, Session>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SessionStore {
    fn directory(&self) -> PathBuf {
        self.home.file(DIRECTORY)
    }

    fn path(&self, node: &PublicKey) -> PathBuf {
        self.directory().join(self.persona.file_name(&[PURPOSE, &node.0]))
    }

    fn find(&self, node: &PublicKey) -> Result<Option<Session>, SessionsError> {
        let path = self.path(node);
        let session = self.read(&path)?;
        // Reject a misplaced file. Its token would reveal another node or persona to this node.
        let is_ours = |session: &Session| {
            session.token.unverified_issuer() == Some(node.to_string())
                && session.token.unverified_subject() == Some(self.persona.did().to_string())
        };
        if session.as_ref().is_none_or(is_ours) {
            Ok(session)
        } else {
            Err(SessionsError::Malformed { path })
        }
    }

    fn read(&self, path: &Path) -> Result<Option<Session>, SessionsError> {
        let mut text = String::new();
        let read = storage::open(path).and_then(|it| it.take(FILE_MAX).read_to_string(&mut text));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(SessionsError::Io { path: path.to_owned(), source }),
            Ok(_) => {}
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let text = self.persona.open_file(&name, text);
        let file = text.and_then(|text| serde_json::from_str::<SessionFile>(&text).ok());
        let session = file.and_then(|file| {
            let token = Token::new(&file.token).ok()?;
            let SessionFile { grant, ends, renew_at, again, fleet, .. } = file;
            Some(Session { token, grant, ends, renew_at, again, fleet })
        });
        session.map(Some).ok_or_else(|| SessionsError::Malformed { path: path.to_owned() })
    }

    fn all(&self) -> Result<Vec<(PublicKey, Session)>, SessionsError> {
        let directory = self.directory();
        let files = match storage::list(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(SessionsError::Io { path: directory, source }),
            Ok(files) => files,
        };
        let mut all = Vec::new();
        for path in files {
            // The directory also has other personas' files. A file is ours if its name matches the
            // one derived from its node.
            let Ok(Some(session)) = self.read(&path) else { continue };
            let node = session.token.unverified_issuer().and_then(|node| node.parse().ok());
            if let Some(node) = node.filter(|node| self.path(node) == path) {
                all.push((node, session));
            }
        }
        Ok(all)
    }
}

/// An error from reading or writing [`Sessions`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionsError {
    /// The file can't be read or written.
    #[error("session {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is not a valid session.
    #[error("{} is not a valid session file; remove it and log in again", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
    },
}

/// Returns half of a token's lifetime in microseconds. `begin` and `end` are in seconds.
fn half_lifetime(begin: u64, end: u64) -> Option<u64> {
    Some(Micros::from_seconds(end.checked_sub(begin)?).0 / 2)
}

/// Returns `later - earlier`, or 0 on overflow.
pub(crate) fn difference(later: u64, earlier: u64) -> i64 {
    later.checked_signed_diff(earlier).unwrap_or_default()
}

const DIRECTORY: &str = "sessions";
const PURPOSE: &[u8] = b"session";
/// Maximum file size: the longest token plus the other fields, encrypted.
const FILE_MAX: u64 = 16_384;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::BASE64URL_NOPAD;

    use super::*;
    use crate::testing::signing_key;

    #[test]
    fn sessions_are_stored_by_persona_and_node() {
        // [IDY-8]
        let directory = tempfile::tempdir().unwrap();
        let home = Home::new(directory.path());
        let persona = |seed| Arc::new(Identity::from_seed(&[seed; 32]).unwrap());
        let nodes = [2, 3].map(|seed| signing_key(seed).public());
        let session = |node: &PublicKey| {
            let claims = format!("{{\"iss\":\"{node}\",\"sub\":\"{}\"}}", persona(1).did());
            let claims = BASE64URL_NOPAD.encode(claims.as_bytes());
            let token = Token::new(&format!("a.{claims}.c")).unwrap();
            let scope = ScopeTexts { read: vec!["0xS:**".to_owned()], write: Vec::new() };
            let again = Some(Again { scope: Some(scope) });
            Session { token, grant: GrantName([7; 16]), ends: 9, renew_at: 8, again, fleet: None }
        };
        let other = Sessions::in_home(&home, persona(9));
        for sessions in [Sessions::default(), Sessions::in_home(&home, persona(1))] {
            assert_eq!(sessions.find(&nodes[0]).unwrap(), None);
            for node in &nodes {
                sessions.keep(node, session(node)).unwrap();
            }
            assert_eq!(sessions.find(&nodes[0]).unwrap(), Some(session(&nodes[0])));
            assert_eq!(sessions.all().unwrap().len(), 2);
            assert_eq!(other.find(&nodes[0]).unwrap(), None);
            assert!(other.all().unwrap().is_empty());
            sessions.forget(&nodes[0]).unwrap();
            sessions.forget(&nodes[0]).unwrap();
            assert_eq!(sessions.all().unwrap(), [(nodes[1], session(&nodes[1]))]);
        }
        let path = storage::list(&home.file(DIRECTORY)).unwrap().remove(0);
        storage::write(&path, "{}").unwrap();
        let error = Sessions::in_home(&home, persona(1)).find(&nodes[1]).unwrap_err();
        assert!(error.to_string().contains("log in again"), "{error}");
    }
}
