//! Locations in S3-compatible storage.

use std::fmt;
use std::str::FromStr;

/// A location such as `s3://evidence/prod`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    bucket: String,
    prefix: String,
}

impl BucketUrl {
    /// The start of every such URL.
    pub const SCHEME: &'static str = "s3://";

    /// Returns the bucket's name.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// Returns the path in the bucket, without a slash at either end. It may be empty.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns another location in the same bucket. `prefix` is not checked.
    #[must_use]
    pub fn with_prefix(&self, prefix: String) -> Self {
        Self { bucket: self.bucket.clone(), prefix }
    }

    /// Returns whether `path` has only the characters of an archive's names, and no empty or relative segment.
    pub fn is_plain(path: &str) -> bool {
        path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte))
            && path.split('/').all(|segment| !["", ".", ".."].contains(&segment))
    }
}

impl FromStr for BucketUrl {
    type Err = BucketUrlError;

    fn from_str(text: &str) -> Result<Self, BucketUrlError> {
        let rest = text.trim().strip_prefix(Self::SCHEME).ok_or(BucketUrlError)?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let path = path.strip_prefix('/').unwrap_or(path);
        let prefix = path.strip_suffix('/').unwrap_or(path);
        let is_valid = bucket.starts_with(char::is_alphanumeric)
            && Self::is_plain(bucket)
            && (path.is_empty() || Self::is_plain(prefix));
        if !is_valid {
            return Err(BucketUrlError);
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{}{}{slash}{}", Self::SCHEME, self.bucket, self.prefix)
    }
}

/// A text that is not a [`BucketUrl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected s3://BUCKET or s3://BUCKET/PREFIX, with letters, digits and - _ . = only")]
pub struct BucketUrlError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_location_is_read() {
        let read = |text: &str| text.parse::<BucketUrl>().map(|url| url.to_string());
        for (text, url) in [
            ("s3://b", "s3://b"),
            ("s3://b/", "s3://b"),
            ("s3://b//", "s3://b"),
            (" s3://b.c/x=1/y/\n", "s3://b.c/x=1/y"),
            ("s3://b//x", "s3://b/x"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(url));
        }
        for text in [
            "b/x",
            "s3://",
            "s3://-b",
            "s3://é",
            "s3://b///",
            "s3://b/x//y",
            "s3://b/..",
            "s3://b/x y",
        ] {
            assert_eq!(read(text), Err(BucketUrlError), "{text}");
        }
    }
}
