//! The person or target of `--of`, the user of `--user`, the name of `--name` or the filters, and the
//! rules that select its messages.

use std::str::FromStr;

use cmtp_client_audit::search::Filter;
use cmtp_codec::http::{ApiName, ApiPath, Attribution, ConsoleRequest, DoorUser};
use cmtp_codec::inner_calls::{outer_api, outer_caller};
use cmtp_codec::team::{Naming, user_key};
use cmtp_codec::{Field, Fqmn, Layer, Link, Message, PublicKey, encode_segment};
use cmtp_spec::{FieldIndex, Step, binding};
use cmtp_view::{Extent, HttpRequest, SearchGap, TextSearch};
use serde_json::Value;

use crate::erasure::permanent::PersonName;
use crate::erasure::targets::{Contracts, RecordedExchange, is_within, name_form, read_form};

/// A person, a member's name, a target with everything below it, or the calls that match filters.
///
/// A person's DID or a target is parsed with [`FromStr`].
#[derive(Clone, Debug)]
pub struct Subject {
    /// The argument as the operator typed it.
    pub(super) text: String,
    kind: Kind,
    /// The search for the words that count as a mention. Filters have none.
    search: Option<TextSearch>,
    /// Whether those words include an API's path.
    has_path: bool,
}

/// A search for a subject in the fields, bodies and WebSocket messages of one message.
pub(super) struct Mentions<'a> {
    subject: &'a Subject,
    search: Option<TextSearch>,
    is_found: bool,
    /// Whether the subject has a path, and the message is a call to another API, which has paths of its own.
    is_of_other_api: bool,
}

/// The result of a search for [`Mentions`].
pub(super) enum Mention {
    Found,
    Absent,
    /// The message may mention the subject, for this reason.
    Unknown(String),
}

#[derive(Clone, Debug)]
enum Kind {
    /// A persona and the spellings of its DID.
    Person(PublicKey, [String; 3]),
    /// A target in its read form.
    Target(String),
    /// A user of a door, whose id is `text`, at one API or at all. `key` is their key in the team.
    User { api: Option<ApiName>, key: PublicKey },
    /// A member's name, which is `text`.
    Name,
    /// The messages that a search lists, at one API or at all.
    Matches { filter: Box<Filter>, api: Option<ApiName> },
}

impl Subject {
    fn new(text: &str, words: &[&str], kind: Kind) -> Self {
        let is_target = matches!(kind, Kind::Target(_));
        let extent = if is_target { Extent::Path } else { Extent::DelimitedWord };
        let search = TextSearch::any_of(words).extent(extent);
        Self { text: text.to_owned(), kind, search: Some(search), has_path: false }
    }

    pub(super) fn matches(filter: &Filter, api: Option<&ApiName>) -> Self {
        let kind = Kind::Matches { filter: Box::new(filter.for_erasure()), api: api.cloned() };
        Self { text: "the filters".to_owned(), kind, search: None, has_path: false }
    }

    pub(super) fn name(name: &str) -> Self {
        let name = cmtp_base::text::name(name);
        Self::new(&name, &[&name], Kind::Name)
    }

    pub(super) fn user(id: &str, api: Option<&ApiName>) -> Self {
        Self::new(id, &[id], Kind::User { api: api.cloned(), key: user_key(id) })
    }

    pub(super) const fn persona(&self) -> Option<PublicKey> {
        match &self.kind {
            Kind::Person(persona, _) => Some(*persona),
            _ => None,
        }
    }

    /// Returns the user whose calls it selects, if it names one.
    pub(super) fn user_id(&self) -> Option<&str> {
        match &self.kind {
            Kind::User { .. } => Some(&self.text),
            Kind::Matches { filter, .. } => filter.user.as_deref(),
            _ => None,
        }
    }

    /// Returns the filters and the API, if a search selects the messages.
    pub(super) fn filter(&self) -> Option<(&Filter, Option<&ApiName>)> {
        match &self.kind {
            Kind::Matches { filter, api } => Some((filter, api.as_ref())),
            _ => None,
        }
    }

    /// Returns the name of the person, if all their messages are selected.
    pub(super) fn person_name(&self) -> Option<PersonName<'_>> {
        match &self.kind {
            Kind::Person(persona, _) => Some(PersonName::new(persona.multibase(), None)),
            Kind::Target(_) => None,
            Kind::User { api, .. } => PersonName::of_user(&self.text, api.as_ref()),
            Kind::Name => Some(PersonName::new(self.text.clone(), None)),
            Kind::Matches { filter, api } => PersonName::of_filter(filter, api.as_ref()),
        }
    }

    /// Returns the time before which no selected message begins.
    pub(super) fn since(&self) -> u64 {
        self.filter().and_then(|(filter, _)| filter.since).unwrap_or(0)
    }

    /// Returns the filter and the API for a user whose calls to an API with its own credentials only a
    /// search finds: those without a name, and those that have not ended.
    pub(super) fn attributed(&self) -> Option<(Filter, Option<&ApiName>)> {
        let Kind::User { api, .. } = &self.kind else { return None };
        let source = self.text.split('/').next()?;
        let mut filter = Filter::default();
        filter.user = Some(self.text.clone());
        [Attribution::API, Attribution::CREDENTIAL, DoorUser::ANONYMOUS]
            .contains(&source)
            .then_some((filter, api.as_ref()))
    }

    /// Returns whether `target` is the subject or below it. For a person, one of its elements must
    /// be the DID.
    pub(super) fn covers(&self, target: &str) -> bool {
        match &self.kind {
            Kind::Person(_, dids) => target.split(':').any(|it| dids.iter().any(|did| did == it)),
            Kind::Target(above) => is_within(target, above),
            Kind::User { .. } | Kind::Name | Kind::Matches { .. } => false,
        }
    }

    /// [DOR-40] Returns whether the subject is in an API that got this call with an opaque path.
    pub(super) fn may_cover(&self, exchange: &RecordedExchange<'_>) -> bool {
        let Kind::Target(above) = &self.kind else { return false };
        let message = exchange.message;
        let path = message.origin().and_then(|origin| origin.literal(binding::HTTP_PATH));
        above.starts_with("0xS:")
            && exchange.api().is_some_and(|api| ApiName::in_target(above) == Some(api))
            && message.links.iter().any(|link| link.http_subject().is_some())
            && path.is_some_and(|path| ApiPath::parse(path).is_err())
    }

    /// [INR-34] Returns the outer call's API if `links` begin an inner call for the subject. That call may
    /// have no entry.
    pub(super) fn outer_api<'a>(&self, links: &'a [Link]) -> Option<&'a str> {
        let caller = outer_caller(links)?;
        outer_api(links).filter(|outer| match &self.kind {
            Kind::Person(_, dids) => dids.iter().any(|did| did == caller),
            Kind::User { api, .. } => {
                caller == self.text && api.as_ref().is_none_or(|it| it.as_str() == *outer)
            }
            _ => false,
        })
    }

    /// [ERA-10] Returns whether the message belongs to the subject by its structure.
    pub(super) fn owns(&self, exchange: &RecordedExchange<'_>, contracts: &Contracts) -> bool {
        let naming = || exchange.message.origin().and_then(Naming::requested);
        let is_party = match &self.kind {
            Kind::Person(persona, dids) => is_party(exchange, persona, dids),
            Kind::Target(_) => false,
            Kind::Matches { .. } => return false,
            // `cmtpd member remove corp/ada` names the block `ada@corp`, which belongs to no API.
            Kind::User { key, .. } if naming().is_some_and(|it| it.key == *key) => true,
            // [LOK-9]
            Kind::User { api, .. }
                if let Some(look) = exchange.message.origin().and_then(ConsoleRequest::of) =>
            {
                look.is_call_of(|user| user == self.text, api.as_ref().map(ApiName::as_str))
            }
            Kind::User { api: Some(api), .. } if exchange.api() != Some(api.as_str()) => false,
            // A request that admission rejected has no door, and still has the user's data.
            Kind::User { .. } => match Attribution::of(&exchange.message.links) {
                // [DOR-38]
                Some(attribution) => attribution.journalled_user() == self.text,
                None => exchange.message.origin().is_some_and(|origin| {
                    DoorUser::read(origin).ok().flatten().is_some_and(|user| user.id == self.text)
                }),
            },
            Kind::Name => naming().is_some_and(|it| it.name == self.text),
        };
        let has_targets = matches!(self.kind, Kind::Person(..) | Kind::Target(_));
        is_party
            || has_targets && exchange.targets(contracts).iter().any(|target| self.covers(target))
    }

    /// Returns whether a body or a field of the message contains the subject as text.
    pub(super) fn mention(&self, message: &Message) -> Mention {
        let mut mentions = self.mentions();
        message.links.iter().for_each(|link| mentions.push(link));
        mentions.finish()
    }

    /// Starts a search for mentions in one message.
    pub(super) fn mentions(&self) -> Mentions<'_> {
        let search = self.search.clone();
        Mentions { subject: self, search, is_found: false, is_of_other_api: false }
    }
}

impl Mentions<'_> {
    /// Searches the next layer.
    pub(super) fn push(&mut self, link: &Link) {
        let Some(search) = &mut self.search else { return };
        if let Kind::Target(target) = &self.subject.kind
            && let Some(own) = ApiName::in_target(target).filter(|_| self.subject.has_path)
            && let Some(origin) = link.layer().filter(|it| it.step == Step::ORIGIN)
        {
            self.is_of_other_api = HttpRequest::of_origin(origin).is_some_and(|it| it.api != own);
        }
        let is_key =
            |field: &Field| self.subject.persona().is_some_and(|it| it.0 == field.value[..]);
        self.is_found = self.is_found
            || link.layer().is_some_and(|layer| layer.fields().any(is_key))
            || search.is_in_fields(link)
            || search.push(link);
    }

    /// Returns whether the layers mention the subject.
    pub(super) fn finish(self) -> Mention {
        let Some(mut search) = self.search else { return Mention::Absent };
        if self.is_found || search.end() {
            return match self.is_of_other_api {
                true => {
                    Mention::Unknown("it has the path, but is a call to another API".to_owned())
                }
                false => Mention::Found,
            };
        }
        match search.gap() {
            // A hash has no text that could remain, and a longer name is another subject's.
            None | Some(SearchGap::Withheld | SearchGap::InWord) => Mention::Absent,
            Some(gap) => Mention::Unknown(gap.to_string()),
        }
    }
}

impl FromStr for Subject {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with("did:") {
            let persona = cmtp_base::text::did(text).map_err(|error| error.to_string())?;
            let did = persona.to_string();
            let dids = [persona.multibase(), encode_segment(&did).into_owned(), did];
            return Ok(Self::new(text, &[&persona.multibase()], Kind::Person(persona, dids)));
        }
        let expected = "expected a DID, or a target such as orders/v1/orders/7 or 0xS:0x001:color";
        if !text.contains([':', '/']) {
            return Err(format!("{expected}; for an email address or other text, use --text"));
        }
        // With one slash, it is more likely a user, for whom nothing would match.
        let slashes = text.matches('/').count();
        if slashes == 1 && !text.contains(':') {
            return Err(format!(
                "{expected}; for a path, write {text}/, and for a user, use --user"
            ));
        }
        let path = if slashes > 1 { cmtp_base::text::subtree(text) } else { Ok(None) };
        let target =
            path.map_err(|error| error.to_string())?.map_or_else(|| Fqmn::parse_target(text), Ok);
        let target = target.map_err(|error| format!("{expected}: {error}"))?;
        let path = http_path(&target);
        let (_, word) = target.target().split_once(':').ok_or(expected)?;
        let (target, first) = (read_form(target.target()), word.split(':').next().unwrap_or(word));
        let target = match target.split_once(':') {
            // Messages refer to a registered name in its registered form, and to a contract by
            // name.
            Some(("0xR", _)) if name_form(first).contains('.') => {
                target.replacen(first, &name_form(first), 1)
            }
            Some(("0xA", _)) if first.len() == CONTRACT_ADDRESS && first.starts_with("0x") => {
                return Err("give the contract's name, not its address".to_owned());
            }
            _ => target,
        };
        // After another opcode, the word is another target.
        let opcode = target.split(':').next().unwrap_or_default();
        let [read, write] = ["", "W"].map(|suffix| format!("{opcode}{suffix}:{word}"));
        let words = Vec::from_iter([word, &read, &write].into_iter().chain(path.as_deref()));
        Ok(Self { has_path: path.is_some(), ..Self::new(text, &words, Kind::Target(target)) })
    }
}

/// Returns the path with which an HTTP API refers to a target, without percent-encoding.
fn http_path(target: &Fqmn) -> Option<String> {
    let is_service = read_form(target.target()).starts_with("0xS:");
    let mut elements = target.elements().skip(1).map(|element| element.decoded());
    elements.next()?.parse::<ApiName>().ok().filter(|_| is_service)?;
    let path: String = elements.map(|element| format!("/{element}")).collect();
    (path.len() > 1).then_some(path)
}

/// Returns whether a person acted in the exchange, or is named in an argument or in JSON that the
/// node reads or writes.
///
/// Values of State, events and the bodies of services are opaque, so a DID in them is only a
/// mention.
fn is_party(exchange: &RecordedExchange<'_>, persona: &PublicKey, dids: &[String]) -> bool {
    // A redacted layer still names its actor.
    if exchange.message.links.iter().any(|link| link.actor() == *persona) {
        return true;
    }
    let in_json = |bytes: &[u8]| serde_json::from_slice(bytes).is_ok_and(|it| names(&it, dids));
    let origin = exchange.message.origin();
    if origin.and_then(|it| it.value(FieldIndex::ARGS)).is_some_and(|args| in_json(args)) {
        return true;
    }
    let served = exchange.served();
    let is_defined = match served.split(':').next() {
        Some("0xI" | "0xR" | "0xA") => true,
        Some("0xE") => !exchange.is_write,
        _ => exchange.layers().any(|layer| layer.step == Step::ASSEMBLE),
    };
    if !is_defined || !exchange.is_local() {
        return false;
    }
    // [NAM-2] The error for a name that is already registered names its owner.
    let details = exchange.layers().filter_map(|layer| layer.text(FieldIndex::DETAIL));
    let mut words = details.filter(|_| served.starts_with("0xR:")).flat_map(|it| it.split(' '));
    words.any(|word| dids.iter().any(|did| did == word))
        || origin.and_then(Layer::data).is_some_and(|body| in_json(body))
        || exchange.layers().flat_map(Layer::fields).any(|field| in_json(&field.value))
        || exchange.response().iter().any(|value| names(value, dids))
}

/// Length of a contract address in characters.
const CONTRACT_ADDRESS: usize = 42;

/// Returns whether a string or a member's name in `value` is one of `dids`.
fn names(value: &Value, dids: &[String]) -> bool {
    match value {
        Value::String(text) => dids.contains(text),
        Value::Array(items) => items.iter().any(|item| names(item, dids)),
        Value::Object(members) => {
            members.iter().any(|(name, member)| dids.contains(name) || names(member, dids))
        }
        _ => false,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Salt;

    use super::*;

    fn is_mentioned(subject: &str, text: &'static str) -> bool {
        let subject: Subject = subject.parse().unwrap();
        let origin = Layer::new(Step::ORIGIN, PublicKey([0; 32]), 0, Salt([0; 16]));
        let mut mentions = subject.mentions();
        mentions.push(&Link::Layer(origin.with_body(Salt([0; 16]), text)));
        matches!(mentions.finish(), Mention::Found)
    }

    #[test]
    fn only_whole_words_match() {
        for text in ["a:b", "0xS:a:b", "{\"target\":\"0xS:a:b\"}", "a:bc a:b", "0xS:a:b:c", "a%3Ab"]
        {
            assert!(is_mentioned("0xS:a:b", text), "{text}");
        }
        for text in [
            "",
            "a:",
            "a:bc",
            "0xS:aa:b",
            "a:b.c",
            "a:b%41",
            "a:bé",
            "a:b@c",
            "0xE:a:b",
            "0xS:c:a:b",
        ] {
            assert!(!is_mentioned("0xS:a:b", text), "{text}");
        }
    }

    #[test]
    fn a_path_is_mentioned_only_with_its_whole_last_segment() {
        // [ERA-10]
        let subject: Subject = "orders/v1/users/ann".parse().unwrap();
        let origin = || Layer::new(Step::ORIGIN, PublicKey([0; 32]), 0, Salt([0; 16]));
        let found = |layer| {
            let mut mentions = subject.mentions();
            mentions.push(&Link::Layer(layer));
            match mentions.finish() {
                Mention::Found => "found",
                Mention::Absent => "absent",
                Mention::Unknown(_) => "listed",
            }
        };
        for (rest, as_own_path, in_body) in [
            ("", "found", "found"),
            ("/orders", "found", "found"),
            (".", "listed", "found"),
            ("ie", "absent", "absent"),
            ("%20lee", "listed", "listed"),
            ("%2Flee", "listed", "listed"),
            ("'s", "listed", "listed"),
            (",bob", "listed", "listed"),
            (":bob", "listed", "listed"),
            ("王", "listed", "listed"),
            ("%E7%8E%8B", "listed", "listed"),
            (".json", "listed", "listed"),
        ] {
            let path = format!("/v1/users/ann{rest}");
            let body = origin().with_body(Salt([0; 16]), format!("{{\"self\":\"{path}\"}}"));
            assert_eq!(found(body), in_body, "{path}");
            let field = Field::new(binding::HTTP_PATH, path.clone()).unwrap();
            assert_eq!(found(origin().with_private(Salt([0; 16]), field)), as_own_path, "{path}");
        }
    }

    #[test]
    fn only_the_target_of_an_api_has_a_path() {
        assert!(is_mentioned("0xSW:shop:users:ada", "/users/ada?page=2"));
        assert!(!is_mentioned("0xS:0x001:ada", "/ada") && !is_mentioned("0xE:news:ada", "/ada"));
    }
}
