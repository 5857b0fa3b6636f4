//! Parsing of the `-ERR` messages that nats-server sends.

/// An error reported by the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServerFault {
    /// The node's user may not publish to this subject. The message was dropped.
    Publish(String),
    /// The node's user may not subscribe to this subject.
    Subscription(String),
    /// The server or the node's account has reached its connection limit.
    ConnectionLimit,
    /// The subscription limit has been reached.
    SubscriptionLimit,
    /// The user's authentication has expired or was revoked.
    Expired,
    /// Any other error. The server may close the connection afterwards.
    Other,
}

impl ServerFault {
    pub(super) fn parse(text: &str) -> Self {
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
            Self::ConnectionLimit
        } else if text.contains("subscriptions exceeded") {
            Self::SubscriptionLimit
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
    fn parses_server_errors() {
        let publish = |subject: &str| ServerFault::Publish(subject.to_owned());
        let subscription = |subject: &str| ServerFault::Subscription(subject.to_owned());
        let table = [
            (r#"Permissions Violation for Publish to "svc""#, publish("svc")),
            (r#"Permissions Violation for Publish to "a\"b\\c""#, publish("a\"b\\c")),
            (r#"Permissions Violation for Publish with Reply of "_INBOX.x""#, ServerFault::Other),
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
            ("Permissions Violation for Publish to \"cut", ServerFault::Other),
            ("maximum connections exceeded", ServerFault::ConnectionLimit),
            ("maximum account active connections exceeded", ServerFault::ConnectionLimit),
            ("User Authentication Expired", ServerFault::Expired),
            ("Account Authentication Expired", ServerFault::Expired),
            ("User Authentication Revoked", ServerFault::Expired),
            ("maximum subscriptions exceeded", ServerFault::SubscriptionLimit),
            ("Maximum Payload Violation", ServerFault::Other),
            ("Stale Connection", ServerFault::Other),
            ("Invalid Subject", ServerFault::Other),
            ("Authorization Violation", ServerFault::Other),
            ("Connection throttling is active. Please try again later.", ServerFault::Other),
            ("", ServerFault::Other),
        ];
        for (text, fault) in table {
            assert_eq!(ServerFault::parse(text), fault, "{text}");
        }
    }
}
