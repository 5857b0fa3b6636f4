//! The options of an erasure, and the checks that need no journal.

use cmtp_client_audit::search::{Filter, TargetPattern};
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::Degree;

use crate::erasure::error::OptionsError;
use crate::erasure::reason;
use crate::erasure::subject::Subject;

/// The options of `cmtpd erase`. Set only one of `messages`, `of`, `name` and `filter`.
pub struct Options {
    /// How much of each message is destroyed.
    pub degree: Degree,
    /// Messages, each as a seal, an entry index or a message ID.
    pub messages: Vec<String>,
    /// A person or a target.
    pub of: Option<Subject>,
    /// The name of a member or an invitation.
    pub name: Option<String>,
    /// The filters of a search.
    pub filter: Filter,
    /// The only API at which the calls of the filter's user are erased.
    pub api: Option<ApiName>,
    /// Whether to also erase the messages that only mention the subject.
    pub with_mentions: bool,
    /// The reason, which stays in the journal.
    pub reason: Option<String>,
}

/// Options that have passed [`Options::check`].
pub struct CheckedOptions {
    pub(super) degree: Degree,
    pub(super) messages: Vec<String>,
    /// `None` if the options list the messages.
    pub(super) subject: Option<Subject>,
    /// The filter's user.
    pub(super) user: Option<String>,
    pub(super) with_mentions: bool,
    pub(super) reason: Option<String>,
}

impl Options {
    /// Checks the filters and the reason.
    ///
    /// # Errors
    /// [`OptionsError`] names the option to change.
    pub fn check(mut self) -> Result<CheckedOptions, OptionsError> {
        self.filter.check()?;
        self.check_reason()?;
        let subject = self.subject()?;
        let Self { degree, messages, filter, with_mentions, reason, .. } = self;
        Ok(CheckedOptions { degree, messages, subject, user: filter.user, with_mentions, reason })
    }

    /// Returns the subject that the options describe, or `None` if they list the messages.
    fn subject(&mut self) -> Result<Option<Subject>, OptionsError> {
        let mut others = self.filter.clone();
        let user = others.user.take();
        if others != Filter::default() {
            if self.with_mentions {
                return Err(OptionsError::MentionsWithFilters);
            }
            return Ok(Some(Subject::matches(&self.filter, self.api.as_ref())));
        }
        let user = user.map(|id| Subject::user(&id, self.api.as_ref()));
        Ok(self.of.take().or(self.name.as_deref().map(Subject::name)).or(user))
    }

    /// Fails if the reason would write the erased text into the journal again.
    fn check_reason(&self) -> Result<(), OptionsError> {
        let Some(reason) = &self.reason else { return Ok(()) };
        let of = self.of.as_ref().map(|subject| subject.text.as_str());
        let names = [of, self.filter.user.as_deref(), self.filter.caller.as_deref()];
        let names = names.into_iter().flatten();
        let texts = self.filter.text.iter().chain(&self.name).map(String::as_str);
        let texts = Vec::from_iter(texts.chain(names.clone()));
        let targets = self.filter.target.iter().filter_map(TargetPattern::last_name);
        let members = self.filter.member.iter().map(String::as_str);
        reason::check(reason, &texts, &Vec::from_iter(names.chain(targets).chain(members)))
    }
}
