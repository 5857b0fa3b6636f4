//! Search for text in the records of a journal.

use std::collections::BTreeMap;

use cmtp_base::text::spellings;
use cmtp_codec::journal::{MaskedDigest, Record, read_shown};
use cmtp_codec::{Digest, Link};
use cmtp_spec::FieldIndex;
use cmtp_view::{Extent, MaskDepth, Masker, SearchBudget, SearchGap, TextSearch, mask_secrets};

/// A search through the fields and bodies of interleaved messages, as [`TextSearch`] reads them.
///
/// It holds at most 128 MiB of the bodies of open messages.
#[derive(Debug)]
pub(crate) struct RecordSearch<'a> {
    text: &'a str,
    ignores_case: bool,
    extent: Extent,
    /// The search before a message's first layer. It is made on first use, because `new` is `const`.
    start: Option<TextSearch>,
    /// The open messages, by their first entry.
    open: BTreeMap<u64, OpenMessage>,
    /// The bytes that their searches hold.
    buffered: usize,
    unsearched: usize,
    is_in_fields: fn(&TextSearch, &Link) -> bool,
    budget: Option<SearchBudget>,
    finds_secrets: bool,
}

#[derive(Debug)]
struct OpenMessage {
    search: TextSearch,
    masker: Masker,
    has_text: bool,
    /// A gap in the layers that the search gets.
    gap: Option<SearchGap>,
    is_in_user: bool,
}

/// The result for one record.
#[derive(Debug, Default)]
pub(super) struct Searched {
    /// Whether a match was completed in it.
    pub(super) is_found: bool,
    /// Whether it shows that its message has a masked part.
    pub(super) is_masked: bool,
    /// The reason that its message was not fully searched, once that has ended.
    pub(super) gap: Option<SearchGap>,
}

impl<'a> RecordSearch<'a> {
    /// Starts a search for `text`. An accented letter matches as one code point and as two.
    pub(crate) const fn new(text: &'a str) -> Self {
        Self {
            text,
            ignores_case: false,
            extent: Extent::Anywhere,
            start: None,
            open: BTreeMap::new(),
            buffered: 0,
            unsearched: 0,
            is_in_fields: TextSearch::is_in_fields,
            budget: None,
            finds_secrets: false,
        }
    }

    /// Skips the fields with which the node names the user and routes the call.
    pub(super) fn only_content(self) -> Self {
        Self { is_in_fields: TextSearch::is_in_content_fields, ..self }
    }

    /// Like [`Self::only_content`], but the text also matches the name of a header.
    pub(super) fn with_header_names(self) -> Self {
        let is_in_fields = |search: &TextSearch, link: &Link| {
            search.is_in_content_fields(link) || search.is_header_name(link)
        };
        Self { is_in_fields, ..self }
    }

    /// Also finds the secrets that the journal has in clear.
    pub(super) fn with_secrets(self) -> Self {
        Self { finds_secrets: true, ..self }
    }

    pub(super) fn extent(self, extent: Extent) -> Self {
        Self { extent, ..self }
    }

    pub(super) fn within(self, budget: SearchBudget) -> Self {
        Self { budget: Some(budget), ..self }
    }

    /// Returns a second search for the same text, which has read nothing.
    pub(super) fn again(&self) -> Self {
        let Self { text, ignores_case, extent, is_in_fields, finds_secrets, .. } = *self;
        let start = self.start.clone();
        Self {
            ignores_case,
            extent,
            start,
            is_in_fields,
            finds_secrets,
            budget: self.budget.clone(),
            ..Self::new(text)
        }
    }

    /// Compiles the text only if `compiled` is empty, and leaves the result there.
    pub(super) fn reusing(mut self, compiled: &mut Option<TextSearch>) -> Self {
        self.start = Some(compiled.get_or_insert_with(|| self.compile()).clone());
        self
    }

    /// Ignores the difference between upper and lower case.
    #[must_use]
    pub(crate) fn ignore_case(self) -> Self {
        Self { ignores_case: true, start: None, ..self }
    }

    /// Searches the next record of a message, which is at `index`. Returns whether the text ends in it.
    /// Text that needs decoding may be reported with a later record.
    pub(crate) fn push(&mut self, index: u64, record: &Record) -> bool {
        self.search(index, record, None).is_found
    }

    /// Ends the search. Returns the number of messages that may have the text, although no record of
    /// theirs was reported.
    pub(crate) fn unsearched(self) -> usize {
        let mut count = self.unsearched;
        for mut message in self.open.into_values().filter(|it| !it.has_text) {
            let Searched { is_found, gap, .. } = message.end();
            count += usize::from(is_found || gap.is_some());
        }
        count
    }

    /// `decoded` are the layers of the record, if the caller has them.
    pub(super) fn search(
        &mut self,
        index: u64,
        record: &Record,
        decoded: Option<&[Link]>,
    ) -> Searched {
        if !record.entry.is_of_message() || self.text.is_empty() {
            return Searched::default();
        }
        let mut message = self.take(record.begin).unwrap_or_else(|| OpenMessage {
            search: self.start(),
            masker: Masker::default(),
            has_text: false,
            gap: None,
            is_in_user: false,
        });
        let mut links = match decoded {
            Some(links) if !self.finds_secrets => Some(links.to_vec()),
            _ => stored_links(index, record),
        };
        match &mut links {
            None => message.gap = Some(SearchGap::Unreadable),
            Some(_) if self.finds_secrets => {}
            // [WHD-11] A search must not confirm a guess of a secret.
            Some(links) => _ = message.masker.mask(links, MaskDepth::Decoded, &mut message.gap),
        }
        let is_masked = links.as_deref().is_some_and(MaskedDigest::is_in);
        let mut is_found = false;
        for link in links.iter().flatten() {
            is_found |= (self.is_in_fields)(&message.search, link) | message.search.push(link);
            message.is_in_user |= message.search.is_in_user(link);
        }
        if record.entry.ends_message() {
            let end = message.end();
            is_found |= end.is_found;
            self.unsearched += usize::from(!is_found && !message.has_text && end.gap.is_some());
            return Searched { is_found, is_masked, gap: end.gap };
        }
        if self.buffered + message.buffered() > BUFFERED_MAX {
            message.masker.release();
            is_found |= message.search.release();
        }
        message.has_text |= is_found;
        self.buffered += message.buffered();
        self.open.insert(record.begin, message);
        Searched { is_found, is_masked, gap: None }
    }

    /// Searches the rest of the open message that starts at `begin`.
    pub(super) fn close(&mut self, begin: u64) -> Searched {
        self.take(begin).map(|mut message| message.end()).unwrap_or_default()
    }

    fn start(&mut self) -> TextSearch {
        let start = match &self.start {
            Some(start) => start.clone(),
            None => self.start.insert(self.compile()).clone(),
        };
        match self.budget.clone() {
            Some(budget) => start.within(budget),
            None => start,
        }
    }

    fn compile(&self) -> TextSearch {
        let text = self.text;
        // `spellings` would also drop a line end.
        let others = if text.ends_with(['\r', '\n']) { Vec::new() } else { spellings(text) };
        let others = others.iter().map(|it| it.as_str()).filter(|it| *it != text);
        let search = TextSearch::any_of([text].into_iter().chain(others)).extent(self.extent);
        if self.ignores_case { search.ignore_case() } else { search }
    }

    fn take(&mut self, begin: u64) -> Option<OpenMessage> {
        let message = self.open.remove(&begin)?;
        self.buffered -= message.buffered();
        Some(message)
    }
}

impl OpenMessage {
    fn buffered(&self) -> usize {
        self.search.buffered() + self.masker.buffered()
    }

    fn end(&mut self) -> Searched {
        let is_found = self.search.end();
        let mut gap = self.search.gap().cloned();
        if let Some(own) = self.gap.take() {
            own.note(&mut gap);
        }
        let gap = self.is_in_user.then_some(SearchGap::InUser).or(gap);
        Searched { is_found, is_masked: false, gap }
    }
}

/// Returns the layers of the record at `index` with the texts of masked parts, or none if it is unreadable.
pub fn record_links(index: u64, record: &Record) -> Vec<Link> {
    stored_links(index, record).unwrap_or_default()
}

/// [INR-34] Returns the hash by which inner calls name a call to an API, from its [`record_links`].
///
/// Masked parts have other hashes there, so this relies on the node's field `head`. It is for a node's own journal.
pub fn shown_dispatch_hash(links: &[Link]) -> Option<Digest> {
    let (number, link) = (0..).zip(links).find(|(_, link)| link.http_subject().is_some())?;
    let layer = link.layer()?;
    Some(layer.core(number, layer.digest(FieldIndex::HEAD)?).hash())
}

/// [WHD-11] Returns the layers for a summary, which decodes no body.
pub(super) fn readable_links(index: u64, record: &Record) -> Option<Vec<Link>> {
    let mut links = stored_links(index, record)?;
    mask_secrets(&mut links, MaskDepth::Plain);
    Some(links)
}

fn stored_links(index: u64, record: &Record) -> Option<Vec<Link>> {
    let content = record.hidden.content(&record.entry.seal)?;
    read_shown(content, u32::from(record.begin != index), record.entry.layers).ok()
}

/// Eight compressed bodies of the largest size, or hundreds of streams of events.
const BUFFERED_MAX: usize = 128 << 20;
