//! The Bloom filter of a call, compared with a scan of that call.

use std::io::Cursor;

use bytes::BytesMut;
use cmtp_client::audit::search::{Filter, Scan};
use cmtp_client_audit::summary::SummaryBuilder;
use cmtp_client_audit::summary::bloom::{BloomBuilder, BloomFile, BloomKey, BloomQuery};
use cmtp_codec::journal::{EncryptionKeys, Hidden, Record};
use cmtp_codec::{Digest, Entry, Link};
use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};

/// `[LOK-20]` If the Bloom filter of the call with these `links` rules out `filter`, a scan has the result that it states.
pub(crate) fn check(filter: &Filter, links: &[Link]) {
    let record = record(links);
    let mut rows = SummaryBuilder::new(0);
    rows.push(0, &record);
    let rows = rows.finish();
    let row = rows.calls.first().expect("the call is listed").clone();
    let mut builder = BloomBuilder::new(0..1);
    builder.push(0, &record);
    let mut file = Cursor::new(builder.finish(rows, false).expect("the call is intact"));
    let key = BloomKey::derive(&mut file, 0, &KEYS.0).expect("a filter");
    let mut file = BloomFile::open(file, &key).expect("its own key");
    let groups = BloomQuery::of(filter).probe(&mut file).expect("intact pages");

    let request = Scan::new(filter, true).push(0, &record, || false).expect("the call has ended");
    let result = filter.matches(&request);
    if let Some((_, reason)) = file.header.unsearched(&(0..1), groups).next() {
        assert_eq!((result, reason), (None, &*request.unsearched()));
    } else if !file.header.must_decide(&row, &(0..1), groups) {
        assert_eq!(result, Some(false));
    }
}

fn record(links: &[Link]) -> Record {
    let mut content = BytesMut::new();
    links.iter().for_each(|link| link.encode(&mut content));
    let entry = Entry {
        entry_type: EntryType::EXCHANGE,
        opcode: Opcode::S,
        flags: EntryFlags(0),
        status: Status::OK,
        layers: u32::try_from(links.len()).expect("few layers"),
        time: 1,
        message_id: [1; 16],
        seal: Digest::ZERO,
    };
    let hidden = Hidden::hide(KEYS, &[], &content, &entry.seal).expect("it is short");
    Record { entry, begin: 0, hidden }
}

const KEYS: EncryptionKeys = EncryptionKeys([7; EncryptionKeys::LENGTH]);
