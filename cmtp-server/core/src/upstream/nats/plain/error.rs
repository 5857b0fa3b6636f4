//! [NAT-4] The errors that a plain service's reply can state.

use async_nats::Message;
use cmtp_codec::Field;
use cmtp_server_store::refusal::shortened;
use cmtp_spec::{Status, binding};
use cmtp_view::StatusText;

use crate::upstream::headers::is_own;
use crate::upstream::nats::{ERROR_CODE, ERROR_TEXT};
use crate::upstream::service_error::ServiceError;

/// A NATS micro error, or a status line of 400 or more.
#[derive(Debug)]
pub(in crate::upstream::nats) struct ReplyError {
    code: String,
    text: String,
    pub(super) has_status_line: bool,
}

impl ReplyError {
    /// Returns the error in a reply. The headers of a micro error take precedence.
    pub(in crate::upstream::nats) fn of(message: &Message) -> Option<Self> {
        let header = |name| Some(message.headers.as_ref()?.get(name)?.as_str());
        let status = message.status.map(|it| it.as_u16()).filter(|it| *it >= Status::BAD_REQUEST.0);
        let code = header(ERROR_CODE).map(str::to_owned).or_else(|| Some(status?.to_string()));
        let text = header(ERROR_TEXT).filter(|it| !it.is_empty());
        if code.is_none() && text.is_none() {
            return None;
        }
        let text = text.or(message.description.as_deref()).unwrap_or_default().to_owned();
        Some(Self { code: code.unwrap_or_default(), text, has_status_line: status.is_some() })
    }

    /// Adds the code and the text to `fields`, and returns the status.
    pub(super) fn record(self, is_api: bool, fields: &mut Vec<Field>) -> ServiceError {
        let Self { code, text, .. } = self;
        let names = [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT];
        // A target route may list one of CMTP's own fields, which the node sets in a rejection.
        fields.retain(|field| !names.iter().any(|name| field.name.is(name)) && !is_own(field));
        let code_field = Field::new(binding::SERVICE_ERROR_CODE, shortened(&code)).ok();
        let text_field = Field::new(binding::SERVICE_ERROR_TEXT, shortened(&text)).ok();
        let stated = code.parse().ok().filter(|status| (400..600).contains(status)).map(Status);
        // Not 502, after which many HTTP clients repeat a write.
        let status = stated.unwrap_or(Status::INTERNAL_ERROR);
        if !is_api {
            fields.extend(text_field);
            return ServiceError { status, text, public_code: code_field };
        }
        // `detail` is public, so an API could not withhold a request that the text quotes.
        fields.extend(code_field.into_iter().chain(text_field));
        let text = match stated {
            Some(status) => StatusText::http(status).to_string(),
            None => "with an error whose code is not from 400 to 599".to_owned(),
        };
        ServiceError::new(status, text)
    }
}
