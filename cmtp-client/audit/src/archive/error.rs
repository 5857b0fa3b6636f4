//! Errors from an archive, and their causes in the storage's responses.

use std::error::Error;

use cmtp_base::BucketUrl;
use object_store::RetryError;

/// An error from an archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The environment names an endpoint, but no credentials.
    #[error(
        "AWS_ENDPOINT_URL is set, but no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials,
    /// The first variable is set without the second.
    #[error("{0} is set without {1}; set both, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    IncompleteCredentials(&'static str, &'static str),
    /// The only credentials are those of a profile.
    #[error(
        "AWS_PROFILE is set, but profiles are not read; run: eval \"$(aws configure export-credentials --format env)\""
    )]
    Profile,
    /// A variable has an invalid value.
    #[error("{name}: {cause}")]
    Variable {
        /// Its name.
        name: String,
        /// The cause.
        cause: String,
    },
    /// The value of this variable ends in a carriage return.
    #[error("{0} ends in a carriage return; save its file with Unix line ends")]
    LineEnd(String),
    /// The endpoint is malformed, or has no TLS.
    #[error(
        "AWS_ENDPOINT_URL must start with https://; for http:// on another machine, set AWS_ALLOW_HTTP=true"
    )]
    Endpoint,
    /// A request failed.
    #[error("{url}: {cause}")]
    Storage {
        /// The object or the directory.
        url: String,
        /// The cause.
        cause: String,
    },
    /// A node's keys are in another place.
    #[error("{given} does not have the keys, which the node has written to {recorded}")]
    OtherKeys {
        /// The place that was given.
        given: BucketUrl,
        /// The place that the archive names.
        recorded: BucketUrl,
    },
    /// A conditional write failed.
    #[error("{url}: another process has changed it")]
    Conflict {
        /// The object.
        url: String,
    },
    /// An object exists, but the storage does not serve it.
    #[error(
        "{url}: the object is frozen in a cold storage class; restore it, and remove the lifecycle rule that has moved it"
    )]
    Frozen {
        /// The object.
        url: String,
    },
    /// An object has invalid content, or is missing.
    #[error("{url}: {what}")]
    Damaged {
        /// The object.
        url: String,
        /// The damage.
        what: String,
    },
}

/// A request to the storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Get,
    Put,
    Create,
    Replace,
    List,
    Delete,
}

impl ArchiveError {
    /// Returns whether one object is damaged or frozen, while the storage works.
    pub const fn is_unreadable(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Frozen { .. })
    }

    pub(super) fn of(url: &BucketUrl, request: Request, error: &object_store::Error) -> Self {
        use object_store::Error::{AlreadyExists, Precondition};
        let url = url.to_string();
        if matches!(request, Request::Create | Request::Replace)
            && matches!(error, AlreadyExists { .. } | Precondition { .. })
        {
            return Self::Conflict { url };
        }
        let cause = innermost(error);
        let code = cause.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
        let code = code.map(|(code, _)| code.to_owned());
        let name = request.name();
        let cause = match (code.as_deref(), status(error)) {
            (Some("InvalidObjectState"), _) => return Self::Frozen { url },
            (Some("NotImplemented"), _) | (_, Some(405 | 501)) => {
                format!("the storage does not implement {name}, which an archive needs")
            }
            (Some(code), _) => format!("the storage responded {code} to {name}{}", advice(code)),
            (None, Some(status)) => format!("the storage responded {status} to {name}"),
            (None, None) if cause.contains("UnknownIssuer") => {
                format!("{cause}; for a private authority, set SSL_CERT_FILE")
            }
            (None, None) => cause,
        };
        Self::Storage { url, cause: shortened(&cause) }
    }
}

impl Request {
    /// Returns its name in the documentation of S3.
    const fn name(self) -> &'static str {
        match self {
            Self::Get => "GetObject",
            Self::Put => "PutObject",
            Self::Create => "PutObject with If-None-Match",
            Self::Replace => "PutObject with If-Match",
            Self::List => "ListObjectsV2",
            Self::Delete => "DeleteObject",
        }
    }
}

/// Returns the status of the storage's response, if that is the cause of `error`.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    let failed = sources(error).find_map(|it| it.downcast_ref::<RetryError>())?;
    Some(failed.status()?.as_u16())
}

/// Returns whether `error` is an outage, which says nothing about what the storage implements.
pub(super) fn is_outage(error: &object_store::Error) -> bool {
    match status(error) {
        Some(400) => innermost(error).contains("<Code>RequestTimeout</Code>"),
        Some(status) => matches!(status, 408 | 429 | 500 | 502..),
        None => sources(error).any(|it| it.is::<object_store::client::HttpError>()),
    }
}

/// Returns the first cause. The outer errors only repeat the request.
pub(super) fn innermost(error: &object_store::Error) -> String {
    sources(error).last().map_or_else(|| error.to_string(), ToString::to_string)
}

fn sources(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&it| it.source())
}

fn advice(code: &str) -> &'static str {
    match code {
        "NoSuchBucket" => "; check the bucket's name, or create it",
        "AccessDenied" | "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
            "; check the credentials and their permissions"
        }
        "PermanentRedirect" | "AuthorizationHeaderMalformed" => "; set AWS_REGION",
        _ => "",
    }
}

fn shortened(text: &str) -> String {
    cmtp_view::printable(text).chars().take(CAUSE_MAX).collect()
}

const CAUSE_MAX: usize = 300;
