//! Targets as a user types them. See `cmtp-spec/spec/06-fqmn.md`.

use cmtp_codec::field_text::{self, BadField};
use cmtp_codec::http::{ApiUrl, PathError, is_safe_method};
use cmtp_codec::{DecodeErrorKind, Field, Fqmn, FqmnError, Name};
use cmtp_spec::{FieldIndex, Opcode, binding};

use crate::message::request::Request;

/// The target of a call as a user types it: an FQMN, a name, or an API with a path. Each may have a query.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::CallTarget;
///
/// let order = CallTarget::parse("shop/create", None, true)?;
/// assert_eq!(order.fqmn().target(), "0xSW:shop:create");
/// let request = order.into_request().body("tea");
/// # Ok::<(), cmtp_client::CallTargetError>(())
/// ```
#[derive(Clone, Debug)]
pub struct CallTarget {
    fqmn: Fqmn,
    /// The method, the query and the path.
    fields: Vec<Field>,
    is_api: bool,
    /// Whether the call has neither a body nor the method DELETE.
    is_bare: bool,
}

impl CallTarget {
    /// Creates the target of a call that has no method and no query.
    pub const fn new(fqmn: Fqmn, has_body: bool) -> Self {
        Self { fqmn, fields: Vec::new(), is_api: false, is_bare: !has_body }
    }

    /// Parses a target without its node or peer.
    ///
    /// For an API, `method` decides whether the call is a write. As in curl, the default is POST for a
    /// request with a body, and otherwise GET.
    ///
    /// # Errors
    /// [`CallTargetError`].
    pub fn parse(
        text: &str,
        method: Option<&str>,
        has_body: bool,
    ) -> Result<Self, CallTargetError> {
        let is_bare = !has_body && method != Some("DELETE");
        let Some(url) = ApiUrl::parse(text)? else {
            let (target, query) = field_text::split_query(text);
            let fields = field_text::method_and_query(method, query)?;
            return Ok(Self { fqmn: Fqmn::from_sugar(target)?, fields, is_api: false, is_bare });
        };
        let method = method.unwrap_or(if has_body { "POST" } else { "GET" });
        let mut fields = field_text::method_and_query(Some(method), url.query())?;
        fields.push(Field::new(binding::HTTP_PATH, url.path().to_owned())?);
        Ok(Self {
            fqmn: url.target(!is_safe_method(method)).clone(),
            fields,
            is_api: true,
            is_bare,
        })
    }

    /// Sets the arguments to `args`, the text of a JSON array.
    ///
    /// # Errors
    /// [`CallTargetError`] if they are invalid, or if this is an API.
    pub fn with_args(self, args: &str) -> Result<Self, CallTargetError> {
        if self.is_api {
            return Err(CallTargetError::Arguments);
        }
        Ok(Self { fqmn: self.fqmn.with_args(args)?, ..self })
    }

    /// Returns the target in its wire form.
    pub const fn fqmn(&self) -> &Fqmn {
        &self.fqmn
    }

    /// Returns whether this is an API with a path.
    pub const fn is_api(&self) -> bool {
        self.is_api
    }

    /// Returns the field that carries a user's header to this target.
    pub fn header(&self, field: Field) -> Field {
        // [HTP-20] Under its own name, an earlier node would drop this header, and a retry would run a write again.
        if self.is_api
            && field.name.is("idempotency-key")
            && let Ok(name) = Name::new("http-idempotency-key")
        {
            return Field { name, ..field };
        }
        field
    }

    /// Returns the condition that keeps a write without a body from removing a value of State, unless its method is
    /// DELETE. Other services ignore the condition.
    pub fn removal_guard(&self) -> Option<Field> {
        // State rejects a write with arguments.
        let may_be_state = self.fqmn.opcode() == Opcode::SW && self.fqmn.args().is_none();
        let may_remove = self.is_bare && !self.is_api && may_be_state;
        may_remove.then(|| Field::number(FieldIndex::IF_STATE_VERSION, 0))
    }

    /// Returns the request, without headers or a body.
    pub fn into_request(self) -> Request {
        self.fields.into_iter().fold(Request::new(self.fqmn), Request::field)
    }
}

/// An error from parsing a [`CallTarget`].
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallTargetError {
    /// The FQMN, the name or the arguments are invalid.
    #[error(transparent)]
    Fqmn(#[from] FqmnError),
    /// The API's path is invalid.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The API's path is too long.
    #[error(transparent)]
    PathLength(#[from] DecodeErrorKind),
    /// The method or the query is too long.
    #[error(transparent)]
    Field(#[from] BadField),
    /// An API was given arguments.
    #[error("an API takes no arguments; put them in the query, or in the body")]
    Arguments,
}
