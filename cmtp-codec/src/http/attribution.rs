//! The caller of an API that checks its own credentials (`cmtp-spec/spec/33-shared-door.md`).

use cmtp_spec::{Step, binding};

use crate::chain::Link;
use crate::field::Private;
use crate::http::user::{Door, DoorUser};
use crate::layer::Layer;

/// The node's record of who called an API that checks its own credentials.
///
/// The layers of a stream arrive one by one, so start with [`Attribution::of`], and
/// [extend](Attribution::extend) it until it [is final](Attribution::is_final).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attribution {
    /// The user that the API has identified, such as `api/acme`.
    pub identified: Option<String>,
    /// The request's unchecked credential as a user: `credential/` and its fingerprint.
    pub credential: Option<String>,
    /// Whether a withheld part may have the name or the fingerprint.
    pub may_be_withheld: bool,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Admitted,
    Dispatched,
    Served,
}

impl Attribution {
    /// The source of the users that an API identifies.
    pub const API: &'static str = "api";
    /// The source of the users that are known only by a credential.
    pub const CREDENTIAL: &'static str = "credential";

    /// [DOR-32] Returns the user that the origin of such a call names.
    pub fn unchecked_user() -> DoorUser {
        let mut user = DoorUser::with_id(DoorUser::ANONYMOUS.to_owned());
        user.attributes.insert(binding::AUTH_ATTRIBUTE.to_owned(), Self::API.to_owned());
        user
    }

    /// Returns whether a user with this id, and this value of the attribute `auth`, is
    /// [`Self::unchecked_user`].
    pub fn is_unchecked(id: &str, auth: Option<&str>) -> bool {
        id == DoorUser::ANONYMOUS && auth == Some(Self::API)
    }

    /// [DOR-34] Returns the user for a value of `cmtp-user`, if that is a valid name.
    pub fn user_named(name: &[u8]) -> Option<String> {
        let name = str::from_utf8(name).ok()?;
        // A proxy joins repeated headers with commas.
        let is_name =
            name != DoorUser::ANONYMOUS && !name.contains(|it: char| it == ',' || it.is_control());
        Some(DoorUser::of(Self::API, name).id).filter(|id| is_name && DoorUser::is_id(id))
    }

    /// Returns the user in the serve layer of a call that is known to have an attribution.
    pub fn identified_in(serve: &Layer) -> Option<String> {
        Self::user_named(only_private(serve, binding::USER_HEADER)?)
    }

    /// Returns whether `id` has the form of a user that an API has identified.
    pub fn is_identified(id: &str) -> bool {
        id.split_once('/').is_some_and(|(source, _)| source == Self::API)
    }

    /// Returns whether `id` has the form of a user that the node knows only from the API's response, or
    /// by a credential. No policy or block applies to such a user.
    pub fn is_attributed(id: &str) -> bool {
        id.split_once('/')
            .is_some_and(|(source, _)| [Self::API, Self::CREDENTIAL].contains(&source))
    }

    /// Reads the message that begins with `links`. Returns `None` unless the node's HTTPS listener has
    /// left its authentication to the API.
    pub fn of(links: &[Link]) -> Option<Self> {
        let [origin, admit, rest @ ..] = links else { return None };
        // [DOR-35] A reader MUST ignore both fields in any other message.
        let admit = admit.layer().filter(|_| Door::is_in_node(links))?;
        let user = DoorUser::read(origin.layer()?).ok()??;
        let auth = user.attributes.get(binding::AUTH_ATTRIBUTE).map(String::as_str);
        if !Self::is_unchecked(&user.id, auth) {
            return None;
        }
        let is_fingerprint = |text: &&str| {
            text.len() == FINGERPRINT_DIGITS
                && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        let fingerprint = only_private(admit, binding::DOOR_CREDENTIAL)
            .and_then(|it| str::from_utf8(it).ok())
            .filter(is_fingerprint);
        let mut attribution = Self {
            identified: None,
            credential: fingerprint.map(|it| DoorUser::of(Self::CREDENTIAL, it).id),
            stage: Stage::Admitted,
            may_be_withheld: admit.withholds_field(),
        };
        attribution.extend(rest);
        Some(attribution)
    }

    /// Reads further layers of the message.
    pub fn extend(&mut self, links: &[Link]) {
        for link in links {
            match (self.stage, link.step()) {
                (Stage::Served, _) => return,
                (Stage::Admitted, Step::DISPATCH) if link.http_subject().is_some() => {
                    self.stage = Stage::Dispatched;
                }
                (Stage::Admitted, Step::DISPATCH) => self.may_be_withheld |= link.layer().is_none(),
                (Stage::Dispatched, Step::SERVE) => {
                    self.identified = link.layer().and_then(Self::identified_in);
                    self.may_be_withheld |= link.layer().is_none_or(Layer::withholds_field);
                    self.stage = Stage::Served;
                }
                _ => {}
            }
        }
    }

    /// Returns whether no further layer can change it.
    pub fn is_final(&self) -> bool {
        self.stage == Stage::Served
    }

    /// [DOR-35] Returns the user to whom the call is attributed, unless that may be withheld.
    pub fn user(&self) -> Option<&str> {
        let known = self.identified.as_deref().or(self.credential.as_deref());
        known.or((!self.may_be_withheld).then_some(DoorUser::ANONYMOUS))
    }

    /// [WHD-3] Like [`Self::user`], for a message in a journal, which never withholds the name.
    pub fn journalled_user(&self) -> &str {
        self.user().unwrap_or(DoorUser::ANONYMOUS)
    }
}

/// Returns the value of the private field `name`, unless it is repeated.
fn only_private<'a>(layer: &'a Layer, name: &str) -> Option<&'a [u8]> {
    let fields = layer.private.iter().filter_map(Private::field);
    let mut fields = fields.filter(|field| field.name.as_str() == name);
    fields.next().filter(|_| fields.next().is_none()).map(|field| &field.value[..])
}

const FINGERPRINT_DIGITS: usize = 32;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_spec::FieldIndex;

    use super::*;
    use crate::{Digest, Field, PublicKey, Salt};

    const SALT: Salt = Salt([0; 16]);
    const FINGERPRINT: &str = "000102030405060708090a0b0c0d0e0f";

    fn field(name: &str, value: &'static str) -> Field {
        Field::new(name, value).unwrap()
    }

    /// Returns the origin, admit, dispatch and serve layers of a call with a name and a fingerprint.
    fn layers() -> [Layer; 4] {
        let layer = |step| Layer::new(step, PublicKey([0; 32]), 0, SALT);
        [
            layer(Step::ORIGIN).with_private(SALT, Attribution::unchecked_user().field().unwrap()),
            layer(Step::ADMIT)
                .with_public(field(binding::DOOR_IN_NODE, "true"))
                .with_private(SALT, field(binding::DOOR_CREDENTIAL, FINGERPRINT)),
            layer(Step::DISPATCH).with_public(Field::bytes(FieldIndex::SUBJECT, "0xS:a GET /")),
            layer(Step::SERVE).with_private(SALT, field(binding::USER_HEADER, "acme")),
        ]
    }

    #[test]
    fn only_the_listeners_own_fields_name_a_user() {
        // [DOR-35]
        type Change = fn(&mut [Layer; 4]);
        const WITHHELD: Private = Private::Withheld(Digest::ZERO);
        let credential = format!("credential/{FINGERPRINT}");
        let credential = Some(Some(credential.as_str()));
        let cases: [(Change, _); 10] = [
            (|_| {}, Some(Some("api/acme"))),
            (|it| it[1].public.clear(), None),
            (|it| it[0].private.clear(), None),
            (
                |it| {
                    let field = DoorUser::with_id("anonymous".to_owned()).field().unwrap();
                    it[0].private = vec![Private::Disclosed { salt: SALT, field }];
                },
                None,
            ),
            (|it| it[2].public = vec![Field::bytes(FieldIndex::SUBJECT, "a.b")], credential),
            (|it| it[3].private.extend_from_within(..), credential),
            (
                |it| {
                    it[3].private.clear();
                    it[3].public.push(field(binding::USER_HEADER, "acme"));
                },
                credential,
            ),
            (|it| it[3].private = vec![WITHHELD], credential),
            (|it| (it[1].private, it[3].private) = (vec![], vec![WITHHELD]), Some(None)),
            (|it| (it[1].private, it[3].private) = (vec![], vec![]), Some(Some("anonymous"))),
        ];
        for (number, (change, expected)) in cases.into_iter().enumerate() {
            let mut layers = layers();
            change(&mut layers);
            let attribution = Attribution::of(&layers.map(Link::Layer));
            assert_eq!(attribution.as_ref().map(Attribution::user), expected, "case {number}");
        }
    }
}
