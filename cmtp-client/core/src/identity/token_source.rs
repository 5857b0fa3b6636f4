//! Tokens that the user supplies instead of a session.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::home::storage;
use crate::identity::token::{FILE_MAX, Token};

/// A configured token, and the file in which its successors appear. Clones share the newest token.
#[derive(Clone, Debug)]
pub(crate) struct TokenSource {
    newest: Arc<Mutex<Option<Token>>>,
    file: Option<PathBuf>,
}

impl TokenSource {
    pub(crate) fn new(initial: Option<Token>) -> Self {
        Self { newest: Arc::new(Mutex::new(initial)), file: None }
    }

    /// Follows the file at `path`, unless it is not a regular file: a pipe can be read only once.
    pub(crate) fn follow(&mut self, path: &Path) {
        self.file = path.is_file().then(|| path.to_owned());
    }

    pub(crate) const fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Reads the file and returns the newest token. That is the previous one while the file has
    /// none, as during a shell redirection.
    pub(crate) fn current(&self) -> Option<Token> {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let read = |path: &PathBuf| Token::new(&storage::read_text(path, FILE_MAX).ok()?).ok();
        *newest = self.file.as_ref().and_then(read).or(newest.take());
        newest.clone()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn an_empty_file_keeps_the_newest_token_for_every_connection() {
        let (file, token) = (tempfile::NamedTempFile::new().unwrap(), |it| Token::new(it).unwrap());
        let mut source = TokenSource::new(Some(token("a.b.first")));
        source.follow(file.path());
        std::fs::write(&file, "a.b.second").unwrap();
        source.clone().current();
        std::fs::write(&file, "").unwrap();
        assert_eq!(source.current().unwrap().digest(), token("a.b.second").digest());
    }
}
