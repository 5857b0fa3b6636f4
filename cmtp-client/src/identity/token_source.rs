//! Tokens that the user supplies instead of a session.

use std::path::{Path, PathBuf};

use cmtp_base::text;

use crate::identity::token::{FILE_MAX, Token};

/// A configured token, and the file in which its successors appear.
#[derive(Clone, Debug, Default)]
pub(crate) struct TokenSource {
    pub(crate) initial: Option<Token>,
    pub(crate) file: Option<TokenFile>,
}

impl TokenSource {
    /// Returns the newest token.
    pub(crate) fn current(&self) -> Option<Token> {
        self.file.as_ref().and_then(TokenFile::read).or_else(|| self.initial.clone())
    }
}

/// A file whose token another program replaces.
#[derive(Clone, Debug)]
pub(crate) struct TokenFile(PathBuf);

impl TokenFile {
    /// Returns `None` unless `path` is a regular file, because a pipe can be read only once.
    pub(crate) fn new(path: &Path) -> Option<Self> {
        path.is_file().then(|| Self(path.to_owned()))
    }

    /// Returns `None` if the file has no token, as while a shell redirection rewrites it.
    pub(crate) fn read(&self) -> Option<Token> {
        Token::new(&text::read(&self.0, FILE_MAX).ok()?).ok()
    }
}
