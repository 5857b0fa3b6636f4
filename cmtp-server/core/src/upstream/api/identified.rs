//! [DOR-34] The user that a service names in its response.

use cmtp_client_core::in_process::ErrorLog;
use cmtp_codec::Field;
use cmtp_codec::http::Attribution;
use cmtp_spec::binding;
use hyper::header::HeaderMap;

/// Reads the header `cmtp-user` in the responses of one API.
pub(super) struct UserHeader {
    api: String,
    warnings: ErrorLog,
}

impl UserHeader {
    pub(super) fn new(api: &str) -> Self {
        Self { api: api.to_owned(), warnings: ErrorLog::new(|line| tracing::warn!("{line}")) }
    }

    /// Returns the field for the serve layer, if `headers` name a user.
    pub(super) fn field(&self, headers: &HeaderMap) -> Option<Field> {
        let mut values = headers.get_all(binding::USER_HEADER).iter();
        let name = values.next()?.as_bytes();
        if values.next().is_some() || Attribution::user_named(name).is_none() {
            // The value may be personal data, which the log would keep beyond an erasure.
            self.warnings.log(|| {
                format!(
                    "ignored the header cmtp-user in a response of the API {}; send it once, with a name \
                     that has no comma and is not anonymous",
                    self.api
                )
            });
            return None;
        }
        Field::new(binding::USER_HEADER, name.to_vec()).ok()
    }
}
