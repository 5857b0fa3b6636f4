//! Policy errors.

use std::io;
use std::path::PathBuf;

use cmtp_base::text::NotText;
use cmtp_codec::{Digest, PolicyFilesError};
use cmtp_spec::limits;

/// An error loading a policy set.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    /// An error with the directory in which it occurred.
    #[error("policies in {}: {source}", folder.display())]
    InFolder {
        /// The directory.
        folder: PathBuf,
        /// The cause.
        source: Box<PolicyError>,
    },
    /// The directory can't be read.
    #[error("can't read the directory: {source}; create it, or specify another")]
    Folder {
        /// The I/O error.
        source: io::Error,
    },
    /// A file can't be read.
    #[error("{name}: {source}")]
    Io {
        /// The name of the file.
        name: String,
        /// The I/O error.
        source: io::Error,
    },
    /// An invalid file name, or an exceeded limit.
    #[error(transparent)]
    Files(#[from] PolicyFilesError),
    /// A file is not text.
    #[error("{file}: {error}")]
    NotText {
        /// The file.
        file: String,
        /// The line and the cause.
        error: NotText,
    },
    /// A file is in another encoding, such as UTF-16.
    #[error("{file}: a policy file must be in UTF-8; save it as UTF-8")]
    NotUtf8 {
        /// The file.
        file: String,
    },
    /// A syntax error.
    #[error(
        "{file}, line {line}, {shown:?}: {message}; expected a policy such as: permit (principal, action == Action::\"read\", resource in Fqmn::\"0xS:0x001\");"
    )]
    Syntax {
        /// The file.
        file: String,
        /// The line number, starting at 1.
        line: usize,
        /// The text of the line.
        shown: String,
        /// The parser's message.
        message: String,
    },
    /// A policy fails validation, because of an unknown name or a type mismatch.
    #[error(
        "{file}, line {line}, policy {id}: {message}; `cmtpd policy --help` lists the valid names"
    )]
    Invalid {
        /// The file.
        file: String,
        /// The line number, starting at 1.
        line: usize,
        /// The policy's id.
        id: String,
        /// The validator's message.
        message: String,
    },
    /// A policy has a literal that no request can match.
    #[error(transparent)]
    Misspelled(#[from] Box<Misspelling>),
    /// A policy is a template.
    #[error(
        "{file}: policy templates are not supported; replace ?principal and ?resource with entities"
    )]
    Template {
        /// The file.
        file: String,
    },
    /// An invalid policy id.
    #[error(
        "{file}, policy {id:?}: an id must have 1 to {} letters, digits or . _ # -; set one with @id(\"…\") before the policy",
        limits::POLICY_ID_MAX
    )]
    Id {
        /// The file.
        file: String,
        /// The id.
        id: String,
    },
    /// A duplicate policy id.
    #[error(
        "{file}, policy {id}: another policy has that id; set a unique one with @id(\"…\") before the policy"
    )]
    SameId {
        /// The file with the second occurrence.
        file: String,
        /// The id.
        id: String,
    },
    /// Too many policies.
    #[error("{file}: more than {} policies in total; combine some", limits::POLICIES_MAX)]
    TooMany {
        /// The file in which the limit was exceeded.
        file: String,
    },
    /// The program was built without the `cedar` feature.
    #[error(
        "this program was built without policies and can't enforce these files; rebuild it with the `cedar` feature, or remove the files to authorize by token scope alone"
    )]
    NotBuilt,
    /// An unexpected error from the Cedar library.
    #[error("the policy library failed: {message}; please report it")]
    Library {
        /// The library's message.
        message: String,
    },
}

/// A literal that no request can match, so that its policy applies to less than intended, or to
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}, line {line}, policy {id}: {text} matches nothing: {cure}")]
pub struct Misspelling {
    /// The file.
    pub file: String,
    /// The line number, starting at 1.
    pub line: usize,
    /// The policy's id.
    pub id: String,
    /// The literal.
    pub text: String,
    /// The suggested fix.
    pub cure: String,
    /// Digest of the policy's text.
    pub(crate) policy: Digest,
}

impl PolicyError {
    /// Adds the directory in which the error occurred.
    #[must_use]
    pub fn in_folder(self, folder: impl Into<PathBuf>) -> Self {
        Self::InFolder { folder: folder.into(), source: Box::new(self) }
    }
}
