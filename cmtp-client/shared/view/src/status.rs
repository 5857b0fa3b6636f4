//! The names of statuses.

use std::fmt;

use cmtp_codec::display::reason_phrase;
use cmtp_codec::http::is_service_error;
use cmtp_codec::{Link, Message};
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step, remedies};

use crate::http::went_to_http;

/// A status with the name that its source would use, such as `404 Not Found` or `404 not-found`.
///
/// CMTP shares its numbers with HTTP, but gives some of them a narrower meaning.
///
/// ```
/// use cmtp_spec::Status;
/// use cmtp_view::StatusText;
///
/// assert_eq!(StatusText::cmtp(Status(422), None).to_string(), "422 id-reused");
/// assert_eq!(StatusText::http(Status(422)).to_string(), "422 Unprocessable Entity");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusText {
    status: Status,
    name: Option<&'static str>,
    /// The status and name that began a response whose stream was cut.
    after: Option<(Status, Option<&'static str>)>,
}

impl StatusText {
    /// Names the status of a message.
    pub fn of(message: &Message) -> Self {
        match message.answer() {
            Some(link) => Self::of_link(link, went_to_http(&message.links)),
            None => Self::cmtp(Status::NONE, None),
        }
    }

    /// Like [`StatusText::of`], but for people: a write whose stream was cut has `502 cut after 200 OK`.
    pub fn headline(message: &Message) -> Self {
        Self::of_call(&message.links)
    }

    pub(crate) fn of_call(links: &[Link]) -> Self {
        let is_http = went_to_http(links);
        let mut deciding = links.iter().filter(|link| link.status() != Status::NONE);
        let Some(last) = deciding.next_back() else { return Self::cmtp(Status::NONE, None) };
        let text = Self::of_cut_write(last).unwrap_or_else(|| Self::of_link(last, is_http));
        // The client has received the first status, whatever ended the stream.
        let serve = deciding.find(|link| link.step() == Step::SERVE).filter(|_| is_cut(last));
        let after = serve.map(|it| Self::of_link(it, is_http)).map(|it| (it.status, it.name));
        Self { after, ..text }
    }

    /// [HTP-23] Such a write has 502 whoever ended it, so the usual name would blame the service.
    pub(crate) fn of_cut_write(link: &Link) -> Option<Self> {
        let status = link.status();
        let is_cut_write = status == Status::BAD_SERVICE_ANSWER
            && is_cut(link)
            && link.layer().is_some_and(|it| it.value(FieldIndex::OUTCOME_UNKNOWN).is_some());
        is_cut_write.then_some(Self::named(status, Some("cut")))
    }

    /// Names a status from an HTTP service.
    pub const fn http(status: Status) -> Self {
        Self::named(status, reason_phrase(status))
    }

    /// Names a status from a node or a CMTP service. `remedy` is that of its layer.
    pub fn cmtp(status: Status, remedy: Option<&str>) -> Self {
        // A node also uses 405 for a method that the route lacks. The write form would not help.
        let lacks_method =
            status == Status::WRITE_FORM_REQUIRED && remedy == Some(remedies::FIX_REQUEST.0);
        Self::named(status, status.name().filter(|_| !lacks_method).or(reason_phrase(status)))
    }

    /// Returns the number.
    pub const fn status(self) -> Status {
        self.status
    }

    /// Returns the name without the number, or `None` if the status is unknown or its source is withheld.
    pub const fn name(self) -> Option<&'static str> {
        self.name
    }

    /// Names the status of a layer. `is_http` is whether the request went to an HTTP service, or `None` if
    /// that is withheld.
    pub(crate) fn of_link(link: &Link, is_http: Option<bool>) -> Self {
        let status = link.status();
        let is_success = link.step() == Step::SERVE && status < Status::BAD_REQUEST;
        // [STO-13] A name would say whose status it is.
        match (link.layer(), is_http) {
            (_, Some(true)) if is_success => Self::http(status),
            (_, Some(false)) if is_success => Self::cmtp(status, None),
            (_, None) if is_success => Self::named(status, None),
            (None, _) => Self::named(status, None),
            (Some(layer), _) if is_service_error(layer) => Self::http(status),
            (Some(layer), _) => Self::cmtp(status, layer.text(FieldIndex::REMEDY)),
        }
    }

    const fn named(status: Status, name: Option<&'static str>) -> Self {
        Self { status, name, after: None }
    }
}

impl fmt::Display for StatusText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name {
            Some(name) => write!(f, "{} {name}", self.status.0)?,
            None => write!(f, "{}", self.status.0)?,
        }
        match self.after {
            Some((status, name)) => write!(f, " after {}", Self::named(status, name)),
            None => Ok(()),
        }
    }
}

const fn is_cut(link: &Link) -> bool {
    link.flags().0 & LayerFlags::CUT.0 != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_the_source_and_are_never_hexadecimal() {
        for (text, expected) in [
            (StatusText::cmtp(Status(401), None), "401 token-invalid"),
            (StatusText::http(Status(401)), "401 Unauthorized"),
            (StatusText::cmtp(Status(204), None), "204 No Content"),
            (StatusText::cmtp(Status(299), None), "299"),
            (StatusText::http(Status(101)), "101 Switching Protocols"),
            (StatusText::http(Status(461)), "461"),
            (StatusText::cmtp(Status(405), Some("use-write-form")), "405 write-form-required"),
            (StatusText::cmtp(Status(405), Some("fix-request")), "405 Method Not Allowed"),
        ] {
            assert_eq!(text.to_string(), expected);
        }
    }
}
