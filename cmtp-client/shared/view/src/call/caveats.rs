//! The facts that limit what a call's layers show, and the parts that a copy withholds.

use cmtp_codec::http::{Attribution, is_service_error};
use cmtp_codec::{Body, Layer, Link};
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step, binding};

use crate::call::Call;
use crate::cut::Cut;
use crate::input::Input;

impl Call<'_> {
    /// Returns a clause for each fact that limits what the call shows, and then those of
    /// [`Call::withheld`].
    pub fn caveats(&self) -> Vec<&'static str> {
        self.caveats_with(false)
    }

    /// Like [`Call::caveats`], with the node's stated cause of a cut. The clauses are safe for a terminal.
    pub fn full_caveats(&self) -> Vec<String> {
        self.with_causes(self.caveats())
    }

    pub(crate) fn with_causes(&self, caveats: Vec<&str>) -> Vec<String> {
        let cut = |caveat: &str| Cut::of(self.links).filter(|_| caveat == Cut::CAVEAT);
        Vec::from_iter(
            caveats
                .into_iter()
                .map(|it| cut(it).map_or_else(|| it.to_owned(), |cut| cut.to_string())),
        )
    }

    /// Like [`Call::caveats`]. With `is_peer_sealed`, a peer has attested the layers after the forward layer.
    pub(crate) fn caveats_with(&self, is_peer_sealed: bool) -> Vec<&'static str> {
        let serve = self.links.iter().find(|link| link.step() == Step::SERVE);
        // Without the peer's seal, nothing shows whether it passed the request on.
        let may_have_left = self.has_passed(Step::FORWARD) && !is_peer_sealed;
        let is_rejected = self.links.iter().any(|link| link.status() >= Status::BAD_REQUEST);
        let is_stopped = match self.request {
            Some(request) => !request.is_dispatched,
            None => is_rejected && serve.is_none() && !self.has_passed(Step::DISPATCH),
        };
        // [RCP-20]
        let is_own_error = self.request.is_some_and(|it| it.is_dispatched)
            && serve.and_then(Link::layer).is_some_and(|it| it.refuses() && !is_service_error(it));
        let deciding =
            self.links.iter().rfind(|link| link.status() != Status::NONE).and_then(Link::layer);
        let is_outcome_unknown =
            deciding.is_some_and(|it| it.value(FieldIndex::OUTCOME_UNKNOWN).is_some());
        let attribution = Attribution::of(self.links);
        let facts = applying([
            (
                attribution.is_some(),
                "the node checked no credentials, and any name of the user comes from the API",
            ),
            (
                is_stopped && !may_have_left,
                "the node rejected the request, and the API did not receive it",
            ),
            (is_outcome_unknown, "the outcome is unknown, so this write may have taken effect"),
            (Cut::of(self.links).is_some(), Cut::CAVEAT),
            (self.is_body_omitted(), "the API's error had a body, but the node omitted it"),
            (is_own_error, "the error is the node's own, and not a response of the API"),
            (
                self.upstream().is_some(),
                "the API belongs to another party, whose signature is not part of the evidence",
            ),
            (self.is_body_unread(), "the request had a body, but the node did not read it"),
            (
                self.api_status == Some(PARTIAL_CONTENT),
                "the response has only the range of bytes that the request asked for",
            ),
        ]);
        let input = Input::of(self.links).map(|it| it.caveats()).unwrap_or_default();
        facts.chain(input).chain(self.withheld()).collect()
    }

    /// [STO-13] Returns a clause for each kind of part that the layers have only as a hash.
    ///
    /// [`Input::caveats`] covers the bytes of a duplex call's input.
    pub fn withheld(&self) -> Vec<&'static str> {
        let origin = self.origin();
        let response = self.response_body();
        let is_gone = |link: &Link| link.layer().is_none();
        let hides_error = self.has_passed(Step::DISPATCH)
            && self.links.iter().any(|it| {
                it.step() == Step::SERVE && it.status() >= Status::BAD_REQUEST && is_gone(it)
            });
        let hides_field = |link: &Link| link.layer().is_none_or(Layer::withholds_field);
        let hides_other = |link: &Link| match link.layer() {
            Some(layer) if link.step() == Step::INPUT => layer.withholds_field(),
            layer => layer.is_none_or(|it| !it.is_complete()),
        };
        let mut others = self.links.iter().skip(1).filter(|link| !link.is_of_response());
        applying([
            (origin.is_none(), "the request is withheld"),
            (self.request.is_some_and(|it| it.may_hide_query), "a query may be withheld"),
            (
                origin.is_some_and(Layer::withholds_field),
                "a field of the request is withheld, such as a header or the user",
            ),
            (
                origin.is_some_and(|it| matches!(it.body, Body::Withheld(_)))
                    && !self.is_body_unread(),
                "the body of the request is withheld",
            ),
            (
                self.links.get(1).is_some_and(is_gone),
                "the signer's role is withheld, so the node itself may have recorded the request",
            ),
            (response.is_withheld() && response.is_empty(), "the body of the response is withheld"),
            (response.is_withheld() && !response.is_empty(), "parts of the response are withheld"),
            (
                self.links.iter().filter(|link| link.is_of_response()).any(hides_field),
                // [HTP-48] [HTP-51]
                match self.request.is_some_and(|it| it.is_dispatched) {
                    true => "a field of the response is withheld, such as a header, or the node's note on a provider or on replaced headers",
                    false => "a field of the response is withheld",
                },
            ),
            (hides_error, "a part of the response is withheld, so the error may be the node's own"),
            (others.any(hides_other), "a part of another step is withheld"),
        ])
        .collect()
    }

    /// Returns whether the request had a body that the node did not read.
    pub fn is_body_unread(&self) -> bool {
        self.links.first().is_some_and(|it| it.flags().0 & LayerFlags::BODY_UNREAD.0 != 0)
    }

    /// [HTP-10] Returns whether the API's error had a body that the node did not pass on.
    pub fn is_body_omitted(&self) -> bool {
        let serve = self.links.iter().find(|it| it.step() == Step::SERVE).and_then(Link::layer);
        let serve = serve.filter(|it| is_service_error(it) && it.body == Body::Absent);
        serve
            .and_then(|it| it.text(FieldIndex::DETAIL))
            .is_some_and(|it| it.ends_with(binding::DETAIL_OMISSION_END))
    }

    fn has_passed(&self, step: Step) -> bool {
        self.links.iter().any(|link| link.step() == step && link.status() == Status::NONE)
    }
}

fn applying<const N: usize>(
    clauses: [(bool, &'static str); N],
) -> impl Iterator<Item = &'static str> {
    clauses.into_iter().filter_map(|(applies, clause)| applies.then_some(clause))
}

const PARTIAL_CONTENT: Status = Status(206);
