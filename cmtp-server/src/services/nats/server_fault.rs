//! Parsing of the `-ERR` messages that nats-server sends.

/// An error reported by the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Complaint {
    /// The node's user may not publish to this subject. The message was dropped.
    Publish(String),
    /// The node's user may not subscribe to this subject.
    Subscription(String),
    /// The server or the node's account has reached its connection limit.
    Crowded,
    /// The subscription limit has been reached.
    Full,
    /// The user's authentication has expired or was revoked.
    Expired,
    /// Any other error. The server may close the connection afterwards.
    Other,
}

impl Complaint {
    pub(super) fn read(text: &str) -> Self {
        if let Some(rest) = text.strip_prefix("Permissions Violation for ") {
            let subject = quoted(rest);
            match subject {
                Some(subject) if rest.starts_with("Publish to ") => return Self::Publish(subject),
                // Also sent for an existing subscription that a configuration reload disallows.
                Some(subject) if rest.starts_with("Subscription to ") => {
                    return Self::Subscription(subject);
                }
                _ => return Self::Other,
            }
        }
        let text = text.to_ascii_lowercase();
        if text.contains("connections exceeded") {
            Self::Crowded
        } else if text.contains("subscriptions exceeded") {
            Self::Full
        } else if text.contains("authentication expired") || text.contains("authentication revoked")
        {
            Self::Expired
        } else {
            Self::Other
        }
    }
}

/// Extracts the first quoted string and removes Go's backslash escapes.
fn quoted(text: &str) -> Option<String> {
    let (_, rest) = text.split_once('"')?;
    let mut subject = String::new();
    let mut characters = rest.chars();
    loop {
        match characters.next()? {
            '"' => return Some(subject),
            '\\' => subject.push(characters.next()?),
            other => subject.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_of_a_server_is_understood() {
        let publish = |subject: &str| Complaint::Publish(subject.to_owned());
        let subscription = |subject: &str| Complaint::Subscription(subject.to_owned());
        let table = [
            (r#"Permissions Violation for Publish to "svc""#, publish("svc")),
            (r#"Permissions Violation for Publish to "a\"b\\c""#, publish("a\"b\\c")),
            (r#"Permissions Violation for Publish with Reply of "_INBOX.x""#, Complaint::Other),
            (
                r#"Permissions Violation for Subscription to "_INBOX.x.*""#,
                subscription("_INBOX.x.*"),
            ),
            (r#"Permissions Violation for Subscription to "a" using queue "q""#, subscription("a")),
            (r#"Permissions Violation for Subscription to "a" (sid "1")"#, subscription("a")),
            (
                r#"Permissions Violation for Subscription to "a", too many tokens"#,
                subscription("a"),
            ),
            ("Permissions Violation for Publish to \"cut", Complaint::Other),
            ("maximum connections exceeded", Complaint::Crowded),
            ("maximum account active connections exceeded", Complaint::Crowded),
            ("User Authentication Expired", Complaint::Expired),
            ("Account Authentication Expired", Complaint::Expired),
            ("User Authentication Revoked", Complaint::Expired),
            ("maximum subscriptions exceeded", Complaint::Full),
            ("Maximum Payload Violation", Complaint::Other),
            ("Stale Connection", Complaint::Other),
            ("Invalid Subject", Complaint::Other),
            ("Authorization Violation", Complaint::Other),
            ("Connection throttling is active. Please try again later.", Complaint::Other),
            ("", Complaint::Other),
        ];
        for (text, complaint) in table {
            assert_eq!(Complaint::read(text), complaint, "{text}");
        }
    }
}
