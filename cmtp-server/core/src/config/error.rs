//! Configuration errors.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cmtp_base::text::{BadPath, TextError};
use cmtp_base::without_password;
use cmtp_bus::BusUrlError;
use cmtp_codec::log::VerifierKeyError;
use cmtp_codec::session::ScopeError;
use cmtp_codec::{DidError, FqmnError, PatternError, SubjectError};

use super::journal::{SEGMENT_BYTES, SEGMENT_BYTES_MIN};
use super::{HttpRouteError, IssuerSettingsError, THREADS_MAX};

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read, or is not text.
    #[error("configuration file: {0}")]
    File(#[from] TextError),
    /// The file's path is invalid.
    #[error("configuration file {0}")]
    FilePath(#[from] BadPath),
    /// A path that only a shell could expand.
    #[error("{key} {error}")]
    Path {
        /// The key.
        key: &'static str,
        /// The cause.
        error: BadPath,
    },
    /// Invalid TOML, an unknown key, or a value of the wrong type or out of range.
    #[error("{message}")]
    Toml {
        /// The parser's message.
        message: String,
    },
    /// An error with its line, or with the first line of its table.
    #[error("line {line}, {shown}: {source}")]
    OnLine {
        /// The line number, starting at 1.
        line: usize,
        /// The text of the line.
        shown: String,
        /// The error.
        source: Box<ConfigError>,
    },
    /// An error with its file.
    #[error("{}: {source}", path.display())]
    InFile {
        /// The file.
        path: PathBuf,
        /// The error.
        source: Box<ConfigError>,
    },
    /// A route's timeout is 0.
    #[error(
        "route target {target:?}: timeout-ms = 0 leaves no time to reply; set it to at least 1"
    )]
    Timeout {
        /// The pattern.
        target: String,
    },
    /// `bus` is neither `local` nor a list of NATS servers.
    #[error("bus {bus:?}: expected \"local\", or servers such as nats://127.0.0.1:4222")]
    Bus {
        /// The configured value.
        bus: String,
    },
    /// The part of the `bus` URL after the servers is invalid.
    #[error("bus: {error}")]
    BusUrl {
        /// The cause.
        error: BusUrlError,
    },
    /// A name maps to an invalid target.
    #[error("names.{name:?}: {error}")]
    Name {
        /// The name.
        name: String,
        /// The error in its target.
        error: FqmnError,
    },
    /// A route's pattern is invalid.
    #[error("route target {target:?}: {error}")]
    Target {
        /// The pattern.
        target: String,
        /// The cause.
        error: PatternError,
    },
    /// A route leads to State under another opcode than State's own, so its writes could not be
    /// replayed.
    #[error("route target {target:?}: local:state supports only the opcodes 0xS and 0xSW")]
    State {
        /// The pattern.
        target: String,
    },
    /// A write route leads to a built-in service under an opcode that it does not store.
    #[error("route target {target:?}: {service} stores only writes with the opcode {opcode}")]
    WriteOpcode {
        /// The pattern.
        target: String,
        /// The destination.
        service: &'static str,
        /// The opcode that the route must have.
        opcode: cmtp_spec::Opcode,
    },
    /// A route's NATS subject is invalid.
    #[error("route subject {subject:?}: {error}")]
    Subject {
        /// The subject.
        subject: String,
        /// The cause.
        error: SubjectError,
    },
    /// A route's destination is invalid.
    #[error(
        "route to {to:?}: expected \"local:SERVICE\", \"nats\", \"nats:SUBJECT\", \"http://…\", \"https://…\" or \"unix:/…\""
    )]
    Destination {
        /// The configured value.
        to: String,
    },
    /// The HTTP endpoints would be exposed to the network without `http.allow-remote`.
    #[error(
        "http.listen {listen}: this exposes the HTTP endpoints to the network; use a loopback address, or set http.allow-remote = true"
    )]
    Remote {
        /// The configured address.
        listen: SocketAddr,
    },
    /// An entry of `http.hosts` is not a host name.
    #[error(
        "http.hosts {host:?}: expected a host name such as \"node.example\", without scheme and port"
    )]
    HttpHost {
        /// The configured value.
        host: String,
    },
    /// An unknown journal mode.
    #[error("journal mode {mode:?}: expected \"wal\" (durable before the response) or \"async\"")]
    JournalMode {
        /// The configured value.
        mode: String,
    },
    /// The number of threads is out of range.
    #[error(
        "threads = {threads}: choose 1 to {THREADS_MAX}; one thread serves tens of thousands of requests a second"
    )]
    Threads {
        /// The configured value.
        threads: usize,
    },
    /// `journal.segment-bytes` is too small.
    #[error(
        "journal.segment-bytes {bytes}: must be at least {SEGMENT_BYTES_MIN}; omit it for the default of {SEGMENT_BYTES}"
    )]
    SegmentBytes {
        /// The configured value.
        bytes: u64,
    },
    /// `log.merge-delay` is too short for the checkpoint interval, or the interval is 0.
    #[error(
        "log.merge-delay {merge_delay}: must be at least {least} (in seconds, twice log.interval-ms), and log.interval-ms must not be 0"
    )]
    MergeDelay {
        /// The configured value, in seconds.
        merge_delay: u16,
        /// The minimum for the configured interval, in seconds.
        least: u64,
    },
    /// The session scope is invalid.
    #[error("session.read or session.write: {error}")]
    SessionScope {
        /// The error in a pattern, or in the number of patterns.
        error: ScopeError,
    },
    /// A session lifetime is out of range.
    #[error("session.{key} {value}: choose 1 to {most} seconds")]
    SessionTime {
        /// The key.
        key: &'static str,
        /// The configured value.
        value: u64,
        /// The maximum.
        most: u64,
    },
    /// A limit of the audit stream is too low to store anything.
    #[error("audit.{key} {value}: choose at least {least}, or omit it for no limit")]
    AuditLimit {
        /// The key.
        key: &'static str,
        /// The configured value.
        value: u64,
        /// The minimum.
        least: u64,
    },
    /// `retention.age` is invalid or too short.
    #[error(
        "retention.age {age:?}: expected hours or days, such as \"36h\" or \"30d\", or months or years, such as \"6mo\" or \"7y\"; the minimum is \"2h\", because a write can be retried for that long"
    )]
    RetentionAge {
        /// The configured value.
        age: String,
    },
    /// `retention.log-age` is invalid, or is shorter than `retention.age`.
    #[error(
        "retention.log-age {log_age:?}: expected a time such as \"90d\" or \"1y\" that is at least retention.age, which must be set too"
    )]
    RetentionLogAge {
        /// The configured value.
        log_age: String,
    },
    /// `retention.versions` is 0.
    #[error(
        "retention.versions 0: choose at least 1, which keeps only the current value, or omit it for no limit"
    )]
    RetentionVersions,
    /// `retention.clock-wait` is not a duration.
    #[error("retention.clock-wait: {0}")]
    RetentionClockWait(cmtp_base::text::BadDuration),
    /// `retention.confirmed-date` is not a date.
    #[error("retention.confirmed-date {date:?}: expected today's date, such as \"2027-01-31\"")]
    RetentionConfirmedDate {
        /// The value.
        date: String,
    },
    /// A witness's key is invalid.
    #[error("log.witness key: {error}; use the output of: cmtpd witness --vkey")]
    WitnessKey {
        /// The cause.
        error: VerifierKeyError,
    },
    /// A log's key was given instead of a witness's.
    #[error(
        "log.witness key: {name} is a log's key, not a witness's (type 0x04); use the output of: cmtpd witness --vkey"
    )]
    WitnessKind {
        /// The key's name.
        name: String,
    },
    /// A witness's URL is invalid.
    #[error(
        "log.witness url {url:?}: expected http://ADDRESS:PORT or https://HOST with any path before /add-checkpoint, and without a password"
    )]
    WitnessUrl {
        /// The configured value, without any password.
        url: String,
    },
    /// A URL has a password or a token.
    #[error(
        "{key}: the URL has a password or a token, which the journal would store; remove it, and on a route use `send` to pass it in a header"
    )]
    SecretInUrl {
        /// The key, after the names of its tables.
        key: String,
    },
    /// More witnesses than a checkpoint can hold.
    #[error("log.witness: too many witnesses; at most {max} are allowed")]
    Witnesses {
        /// The maximum.
        max: usize,
    },
    /// The timestamp authority's URL is invalid.
    #[error("timestamp.url: {0}")]
    TimestampUrl(cmtp_base::TsaUrlError),
    /// The interval between timestamps is out of range.
    #[error("timestamp.interval-ms: expected 1000 to 86400000")]
    TimestampInterval,
    /// The gap between requests to the timestamp authority leaves no turn for exports.
    #[error("timestamp.gap-ms: expected at most half of interval-ms; raise interval-ms")]
    TimestampGap,
    /// A place in S3 is malformed.
    #[error("archive.{key}: {error}")]
    ArchiveUrl {
        /// The key.
        key: &'static str,
        /// The cause.
        error: cmtp_base::BucketUrlError,
    },
    /// The interval between uploads is out of range.
    #[error("archive.interval-ms: expected 50 to 5000")]
    ArchiveInterval,
    /// The fleet's ID is malformed.
    #[error("fleet.id: expected fleet:z6Mk…, as `cmtpd fleet init` prints it")]
    FleetId,
    /// The node's name is no DNS label.
    #[error(
        "the node's name {name:?} must have 1 to 63 lower-case letters, digits and hyphens; set fleet.name"
    )]
    FleetName {
        /// The name.
        name: String,
    },
    /// A fleet has no archive.
    #[error("the nodes of a fleet share an archive; add the table [archive]")]
    FleetArchive,
    /// The signer of exports is missing or ambiguous.
    #[error("export: expected either key = \"FILE\" or command = [\"PROGRAM\", \"ARGUMENT\"]")]
    ExportSigner,
    /// An identity provider's settings are invalid.
    #[error("issuer {name:?}: {error}")]
    Issuer {
        /// The provider's name.
        name: String,
        /// The cause.
        error: IssuerSettingsError,
    },
    /// A prefix of State that is not one element of a target.
    #[error(
        "state.prefixes: {prefix:?} is not one element of a key; for keys such as config:color, list \"config\""
    )]
    StatePrefix {
        /// The prefix.
        prefix: String,
    },
    /// A route to an HTTP service is invalid.
    #[error("route target {target:?}: {error}")]
    Http {
        /// The pattern.
        target: String,
        /// The cause.
        error: HttpRouteError,
    },
    /// A route's actor is not a DID.
    #[error(
        "route actor {actor:?}: {error}; an actor is the DID of a service, such as did:key:z6Mk…"
    )]
    Actor {
        /// The configured value.
        actor: String,
        /// The cause.
        error: DidError,
    },
    /// A route's `actors` is empty.
    #[error(
        "route target {target:?}: `actors` is empty; list the DIDs that may reply, or omit it for a plain service"
    )]
    NoActors {
        /// The pattern.
        target: String,
    },
    /// A route has a key that only routes to layered services may have.
    #[error(
        "route target {target:?}: {key} is for a layered service, whose route has `to = \"nats…\"`, `actors` and no `headers`"
    )]
    NotLayered {
        /// The pattern.
        target: String,
        /// The misplaced key.
        key: &'static str,
    },
    /// An unknown `bus-auth` scheme.
    #[error(
        "route bus-auth {auth:?}: expected \"mac\", \"signature\" (the service signs with its own key) or \"none\""
    )]
    BusAuth {
        /// The configured value.
        auth: String,
    },
    /// A route to a layered service has no authentication, and the operator did not opt in.
    #[error(
        "route target {target:?}: bus-auth = \"none\" lets any NATS client forge callers and responses; use \"mac\", or start cmtpd serve with --insecure-bus"
    )]
    InsecureBus {
        /// The pattern.
        target: String,
    },
    /// A route's `about` is not a single short line.
    #[error("route target {target:?}: about must be one line of at most 200 characters")]
    About {
        /// The pattern.
        target: String,
    },
    /// A header that may not be forwarded.
    #[error(
        "route header {header:?}: names must be lower case unless the service is on NATS, and nats-* and cmtp-* are never forwarded"
    )]
    Header {
        /// The name.
        header: String,
    },
}

impl ConfigError {
    /// Converts a parser error, which spans several lines, to a one-line error like all others.
    pub(super) fn from_parser(error: toml::de::Error, text: &str) -> Self {
        if let Some((at, character)) = invisible_cause(text) {
            let fix = if character.is_whitespace() {
                "replace it with a plain space"
            } else {
                "remove it"
            };
            let message = format!(
                "the line has the invisible character U+{:04X}; {fix}",
                u32::from(character)
            );
            return Self::Toml { message }.on_line_of(text, at);
        }
        let mut message = plain_message(error.message());
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = text.lines().nth(before.matches('\n').count()).unwrap_or_default();
        if line.contains(['“', '”', '„', '‘', '’']) {
            message.push_str("; replace the curly quotes with straight ones (\")");
        }
        let message = Self::Toml { message };
        match error.span() {
            Some(span) => message.on_line_of(text, span.start),
            None => message,
        }
    }

    pub(super) fn on_line_of(self, text: &str, at: usize) -> Self {
        let before = text.get(..at).unwrap_or(text);
        let number = before.matches('\n').count();
        let line = text.lines().nth(number).unwrap_or_default().trim();
        // URLs of NATS servers, witnesses and identity providers may contain passwords, also in a query.
        let shown = match line.split_once('=') {
            Some((key, value)) if key.trim_end() == "bus" || value.contains("://") => {
                let mut value = without_password(value);
                if let Some(query) = value.find('?') {
                    value.replace_range(query + 1.., "…");
                }
                format!("{key}={value}")
            }
            _ => line.to_owned(),
        };
        Self::OnLine { line: number + 1, shown, source: Box::new(self) }
    }

    /// Points to the line of the wrong key in the route that starts at byte `table`, or else to the
    /// route's first line.
    pub(super) fn in_route(self, text: &str, table: usize) -> Self {
        let mut lines = text.get(table..).unwrap_or_default().split_inclusive('\n');
        let mut at = table + lines.next().map_or(0, str::len);
        for line in lines.take_while(|line| !line.trim_start().starts_with('[')) {
            if line.split_once('=').is_some_and(|(key, _)| Some(key.trim()) == self.route_key()) {
                return self.on_line_of(text, at);
            }
            at += line.len();
        }
        self.on_line_of(text, table)
    }

    /// The key of a route that this error is about. Never `to`, whose line may have a password in
    /// any form.
    const fn route_key(&self) -> Option<&'static str> {
        Some(match self {
            Self::Target { .. } | Self::State { .. } | Self::WriteOpcode { .. } => "target",
            Self::Http { error: HttpRouteError::ApiKey { key, .. }, .. } => key,
            Self::Timeout { .. } => "timeout-ms",
            Self::JournalMode { .. } => "journal",
            Self::Actor { .. } => "actors",
            Self::BusAuth { .. } => "bus-auth",
            Self::About { .. } => "about",
            Self::Header { .. } => "headers",
            Self::Http { error: HttpRouteError::Methods { .. }, .. } => "methods",
            Self::Http { error: HttpRouteError::Refusals, .. } => "refusals",
            _ => return None,
        })
    }

    pub(super) fn in_file(self, path: &Path) -> Self {
        Self::InFile { path: path.to_owned(), source: Box::new(self) }
    }
}

/// Returns the offset and value of an invisible character that causes the first syntax error in `text`.
///
/// Text that is copied from a web page often has a no-break space. It is valid in a string or a comment, so it is
/// the cause only if its line parses without it.
fn invisible_cause(text: &str) -> Option<(usize, char)> {
    let line_at = |text: &str, at| Some(text.get(..at)?.matches('\n').count());
    let failing_line = |text: &str| line_at(text, text.parse::<toml::Table>().err()?.span()?.start);
    let line = failing_line(text)?;
    let is_space = |it: char| it.is_whitespace() && !it.is_ascii();
    let has_no_width = |it: char| matches!(it, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    let plain = text.replace(is_space, " ").replace(has_no_width, "");
    if failing_line(&plain) == Some(line) {
        return None;
    }
    text.char_indices()
        .find(|&(at, it)| (is_space(it) || has_no_width(it)) && line_at(text, at) == Some(line))
}

/// Rewrites a parser message without Rust's type names.
fn plain_message(message: &str) -> String {
    let message = message.replace('\n', ", ");
    let found =
        ["invalid type: ", "invalid value: "].iter().find_map(|it| message.strip_prefix(it));
    let Some((found, expected)) = found.and_then(|found| found.rsplit_once(", expected ")) else {
        return message;
    };
    let expected = match expected {
        "u64" | "u32" | "u16" | "usize" => {
            "a whole number such as 1000, without quotes, unit or decimal point"
        }
        "a string" if found == "map" => {
            "a string; put a name that contains a dot in quotes: \"helloworld.mcom\" = \"0xS:hello\""
        }
        "a boolean" => "true or false, without quotes",
        "path string" => "a path in quotes",
        table if table.starts_with("struct ") => {
            "a table: a header such as [http], with its keys on the lines below"
        }
        other => other,
    };
    format!("found {found}, expected {expected}")
}
