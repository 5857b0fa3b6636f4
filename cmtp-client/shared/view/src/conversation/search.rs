//! Search for text in the bodies of a message, one layer at a time.

mod budget;
mod content;
mod extent;
mod fields;
mod gap;
mod messages;
mod part;
mod pattern;
mod terms;
#[cfg(test)]
mod tests;

use cmtp_codec::http::header_name;
use cmtp_codec::{Field, Layer, Link};
use cmtp_spec::{FieldIndex, LayerFlags, Opcode, Step, binding};

use crate::body_text::{LayerFormat, has_unread_layer};
use crate::conversation::decoder::{Decoder, Protocol, Side};
use crate::conversation::frames::{Event, FrameParser, RESERVED_BIT};
use crate::conversation::message::MessageKind;
pub use crate::conversation::search::budget::SearchBudget;
pub(crate) use crate::conversation::search::content::file_coding;
pub use crate::conversation::search::extent::Extent;
pub use crate::conversation::search::gap::SearchGap;
use crate::conversation::search::messages::Messages;
use crate::conversation::search::part::Part;
pub(crate) use crate::conversation::search::pattern::folded;
use crate::conversation::search::pattern::{Hit, Pattern};
pub use crate::conversation::search::terms::Terms;

/// A search through the bodies of one message, in bounded memory.
///
/// It reads each body, WebSocket message and gRPC message as [`BodyText`](crate::BodyText) does, and
/// finds text that spans pieces, segments, fragments or WebSocket messages. Text does not span
/// two sides. From an invalid frame on, it also searches the bytes as they were sent, because they may
/// be no frames at all.
#[derive(Clone, Debug)]
pub struct TextSearch {
    pattern: Pattern,
    decoder: Decoder,
    /// Indexed by [`Side`].
    directions: [Direction; 2],
    /// Whether the node defines the format of the bodies, as for a login or a contract.
    is_for_node: bool,
    gap: Option<SearchGap>,
}

/// The search through the bytes of one side.
#[derive(Clone, Debug, Default)]
struct Direction {
    /// The coding of its compressed messages.
    message_coding: Option<String>,
    data: Part,
    control: Part,
    messages: Messages,
    /// After an invalid frame, the unparsed bytes.
    raw: Option<Part>,
}

impl TextSearch {
    /// Searches for `text` anywhere.
    pub fn new(text: &[u8]) -> Self {
        Self::any_of([text])
    }

    /// Searches for any of several texts.
    pub fn any_of(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self {
            pattern: Pattern::new(texts),
            decoder: Decoder::default(),
            directions: Default::default(),
            is_for_node: false,
            gap: None,
        }
    }

    /// Finds nothing, but adds to `terms` those of each text that a search for ASCII text would find, in any case.
    /// It has the gaps of such a search.
    pub fn collecting(terms: Terms) -> Self {
        let mut search = Self::any_of([b""; 0]).ignore_case();
        search.pattern.terms = Some(terms);
        search
    }

    /// Finds the text only in such a place.
    #[must_use]
    pub const fn extent(mut self, extent: Extent) -> Self {
        self.pattern.extent = extent;
        self
    }

    /// Ignores the difference between upper and lower case, in any script.
    #[must_use]
    pub fn ignore_case(mut self) -> Self {
        self.pattern.ignore_case();
        self
    }

    /// Stops decoding once `budget` is spent, which is a gap.
    #[must_use]
    pub fn within(mut self, budget: SearchBudget) -> Self {
        self.pattern.budget = Some(budget);
        self
    }

    /// Returns whether the text is the whole name of one of the call's headers in the layer.
    pub fn is_header_name(&self, link: &Link) -> bool {
        let Some(layer) = link.layer() else { return false };
        layer.fields().any(|field| {
            header_name(field).is_some_and(|name| self.pattern.equals(name.as_bytes()))
                && fields::content(layer, field).is_some()
        })
    }

    /// Returns whether any field of the layer has the text, except for the outer caller of an inner call.
    pub fn is_in_fields(&self, link: &Link) -> bool {
        let fields = link.layer().into_iter().flat_map(Layer::fields);
        // [INR-36]
        let is_admit = link.step() == Step::ADMIT;
        let mut fields = fields.filter(|it| !(is_admit && it.name.is(binding::FOR_FIELD)));
        fields.any(|field| self.find_in_field(field, &field.value) == Hit::Match)
    }

    /// Like [`Self::is_in_fields`], for the fields with a call's content, such as its path, query and
    /// headers. It skips those with which the node names the user and routes the call.
    pub fn is_in_content_fields(&self, link: &Link) -> bool {
        self.find_in_content_fields(link) == Hit::Match
    }

    fn find_in_content_fields(&self, link: &Link) -> Hit {
        let Some(layer) = link.layer() else { return Hit::Absent };
        let hits = layer.fields().filter_map(|field| {
            // Parsing a target takes longer than searching it.
            let is_target = field.name.index() == Some(FieldIndex::TARGET);
            if is_target && self.find(&field.value) == Hit::Absent {
                return None;
            }
            fields::content(layer, field).map(|it| self.find_in_field(field, it))
        });
        hits.max().unwrap_or(Hit::Absent)
    }

    /// Searches `value`, which is all or a part of the field's.
    fn find_in_field(&self, field: &Field, value: &[u8]) -> Hit {
        let hit = self.find(value);
        if hit == Hit::Absent || self.pattern.extent != Extent::Path || !fields::is_path(field) {
            return hit;
        }
        if self.pattern.ends_segment(value) { hit } else { hit.min(Hit::Unclear) }
    }

    /// Returns whether a field that names the user has the text.
    pub fn is_in_user(&self, link: &Link) -> bool {
        let mut fields = link.layer().into_iter().flat_map(Layer::fields);
        fields.any(|it| {
            [binding::DOOR_USER, binding::LOGIN_USER, binding::USER_HEADER]
                .contains(&it.name.as_str())
                && self.is_in(&it.value)
        })
    }

    fn is_in(&self, value: &[u8]) -> bool {
        self.find(value) == Hit::Match
    }

    fn find(&self, value: &[u8]) -> Hit {
        self.pattern.find_unescaped(value)
    }

    /// Searches the body of the next layer. Returns whether that completes a match.
    ///
    /// Text that is encoded or escaped may only be found later, at the latest by [`Self::end`].
    pub fn push(&mut self, link: &Link) -> bool {
        if self.pattern.extent == Extent::DelimitedWord
            && matches!(self.find_in_content_fields(link), Hit::InWord | Hit::Unclear)
        {
            SearchGap::InWord.note(&mut self.gap);
        }
        if self.pattern.extent == Extent::Path && self.find_in_content_fields(link) == Hit::Unclear
        {
            SearchGap::UnclearWord.note(&mut self.gap);
        }
        if link.layer().is_some_and(has_unread_field) {
            SearchGap::Layers.note(&mut self.gap);
        }
        let Self { pattern, decoder, directions, is_for_node, gap } = self;
        let data = link.layer().and_then(Layer::data);
        let body_flags = LayerFlags::BODY.0 | LayerFlags::BODY_UNREAD.0;
        if data.is_none() && link.flags().0 & body_flags != 0
            || link.layer().is_some_and(Layer::withholds_field)
        {
            match link.layer().is_some_and(Layer::lacks_masked_text) {
                true => SearchGap::Encrypted.note(gap),
                false => SearchGap::Withheld.note(gap),
            }
        }
        let mut protocol = Protocol::Body;
        match link.layer() {
            Some(origin) if origin.step == Step::ORIGIN => {
                protocol = Protocol::of_links(std::slice::from_ref(link));
                *decoder = Decoder::new(protocol);
                let opcode = origin.text(FieldIndex::TARGET).map(Opcode::of_target);
                *is_for_node |=
                    matches!(opcode, Some(Opcode::I | Opcode::IW | Opcode::A | Opcode::AW));
                directions[Side::Caller as usize] = Direction::of(origin, *is_for_node);
            }
            Some(serve) if serve.step == Step::SERVE => {
                directions[Side::Service as usize] = Direction::of(serve, *is_for_node);
            }
            _ => {}
        }
        let mut is_found = false;
        if let Some(side) = Side::of(link.step()) {
            decoder.push(link, &mut |side, event| {
                is_found |= directions[side as usize].read(event, pattern, gap);
            });
            let raw = directions[side as usize].raw.as_mut();
            is_found |= raw.zip(data).is_some_and(|(raw, data)| raw.push(data, pattern, gap));
        } else if let Some((layer, data)) = link.layer().zip(data) {
            // Such a layer has its whole body.
            let mut whole = Direction::of(layer, *is_for_node || layer.step != Step::ORIGIN);
            FrameParser::new(protocol, Side::Caller).push(data, &mut |event| {
                is_found |= whole.read(event, pattern, gap);
            });
            is_found |= whole.end(pattern, gap);
        }
        is_found
    }

    /// Searches what is left of the bodies. Returns whether that completes a match.
    pub fn end(&mut self) -> bool {
        let [caller, service] = &mut self.directions;
        let is_found =
            caller.end(&self.pattern, &mut self.gap) | service.end(&self.pattern, &mut self.gap);
        if self.pattern.is_spent() {
            SearchGap::OverBudget.note(&mut self.gap);
        }
        is_found
    }

    /// Like [`Self::end`], if the gap does not matter.
    pub fn finish(mut self) -> bool {
        self.end()
    }

    /// Returns why a body was not fully searched. The result is final after [`Self::end`].
    pub const fn gap(&self) -> Option<&SearchGap> {
        self.gap.as_ref()
    }

    /// Returns the number of bytes that wait to be decoded.
    pub fn buffered(&self) -> usize {
        let parts = self
            .directions
            .iter()
            .flat_map(|it| [&it.data, &it.control].into_iter().chain(&it.raw));
        let messages = self.directions.iter().map(|it| it.messages.buffered());
        parts.map(Part::buffered).chain(messages).sum()
    }

    /// Searches and frees the buffered bytes. Returns whether that completes a match.
    ///
    /// The rest of the current bodies is searched without decoding, which is a gap.
    pub fn release(&mut self) -> bool {
        let mut is_found = false;
        for direction in &mut self.directions {
            let mut is_in_part = false;
            for part in direction.parts().filter(|part| part.buffered() > 0) {
                SearchGap::Crowded.note(&mut self.gap);
                is_in_part |= part.release(&self.pattern, &mut self.gap);
            }
            is_found |= is_in_part && direction.messages.accept(&self.pattern);
            is_found |= direction.messages.release(&self.pattern, &mut self.gap);
        }
        is_found
    }
}

impl Direction {
    /// Starts the body that the fields of `layer` describe.
    fn of(layer: &Layer, has_plain_strings: bool) -> Self {
        let message_coding = LayerFormat::message_coding(layer);
        let data = Part::new(LayerFormat::of(layer), has_plain_strings);
        Self {
            data: data.with_message_coding(message_coding.clone()),
            message_coding,
            // A Close frame has a binary code, and a Ping has any bytes.
            control: Part::new(LayerFormat::default(), true),
            messages: Messages::default(),
            raw: None,
        }
    }

    fn read(&mut self, event: Event<'_>, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        self.read_part(event, pattern, gap) && self.messages.accept(pattern)
            || self.messages.read(event, pattern, gap)
    }

    fn read_part(
        &mut self,
        event: Event<'_>,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let Self { message_coding, data, control, raw, .. } = self;
        match event {
            Event::Begin(kind) if kind.is_control() => false,
            Event::Begin(kind) => {
                let is_found = data.end(pattern, gap);
                let is_compressed = kind == MessageKind::CompressedGrpc;
                if is_compressed && message_coding.is_none() {
                    SearchGap::CompressedMessage.note(gap);
                }
                let content_encoding = message_coding.clone().filter(|_| is_compressed);
                let is_grpc = is_compressed || kind == MessageKind::Grpc;
                *data = Part::new(LayerFormat { content_type: None, content_encoding }, is_grpc);
                is_found
            }
            Event::Invalid(_, fault) => {
                // [DUP-18] The node offers no extension, but two ends could still agree on one.
                if fault == RESERVED_BIT {
                    SearchGap::CompressedMessage.note(gap);
                }
                raw.get_or_insert_with(|| Part::new(LayerFormat::default(), true));
                false
            }
            Event::Content(kind, bytes) if kind.is_control() => control.push(bytes, pattern, gap),
            Event::End(kind) if kind.is_control() => control.end(pattern, gap),
            Event::Content(_, bytes) | Event::Unparsed(bytes) => data.push(bytes, pattern, gap),
            Event::End(_) => data.end(pattern, gap),
            Event::Lost(_) => data.end(pattern, gap) | control.end(pattern, gap),
        }
    }

    fn end(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        let mut is_found = false;
        for part in self.parts() {
            is_found |= part.end(pattern, gap);
        }
        (is_found && self.messages.accept(pattern)) | self.messages.end(pattern, gap)
    }

    fn parts(&mut self) -> impl Iterator<Item = &mut Part> {
        [&mut self.data, &mut self.control].into_iter().chain(&mut self.raw)
    }
}

/// Returns whether a field with a call's content can't be fully decoded.
fn has_unread_field(layer: &Layer) -> bool {
    layer.fields().any(|field| {
        // Parsing a target takes longer than decoding it.
        (field.name.index() != Some(FieldIndex::TARGET) || has_unread_layer(&field.value))
            && fields::content(layer, field).is_some_and(has_unread_layer)
    })
}
