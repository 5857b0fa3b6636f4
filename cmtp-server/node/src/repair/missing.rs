//! [JRN-25] Turns each missing segment into a damaged one, which a repair can then rewrite.
//!
//! A segment is part of the journal only while its `.entries` file exists. An empty one takes the place of each that
//! the base or the log calls for.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::path::PathBuf;
use std::{io, iter};

use cmtp_journal::Cause;
use cmtp_journal::files::{self, ENTRIES, FileKind};
use cmtp_server_store::files::private;
use cmtp_server_store::journal::{Survey, extend};

use crate::repair::Repair;

/// Empty `.entries` files. Dropping this removes those that were not rewritten.
#[derive(Default)]
pub(super) struct Placeholders(Vec<PathBuf>);

impl Placeholders {
    /// Creates the files that `survey` has missed. Returns whether there are any.
    pub(super) fn add(&mut self, repair: &Repair, survey: &Survey) -> io::Result<bool> {
        let before = self.0.len();
        let kept = repair.base.segments.iter().map(files::id_of);
        for id in kept.chain(missing_segments(repair, survey)?) {
            let path = files::path(&repair.dir, id, ENTRIES);
            if !path.try_exists()? {
                private(OpenOptions::new().create_new(true).write(true)).open(&path)?;
                self.0.push(path);
            }
        }
        Ok(self.0.len() > before)
    }
}

impl Drop for Placeholders {
    fn drop(&mut self) {
        for path in self.0.iter().filter(|it| fs::metadata(it).is_ok_and(|it| it.len() == 0)) {
            // One that stays is reported as damaged.
            let _gone = fs::remove_file(path);
        }
    }
}

/// Returns the first entry of each segment that is missing after the base.
fn missing_segments(repair: &Repair, survey: &Survey) -> io::Result<BTreeSet<u64>> {
    let Repair { dir, base, log, logged, .. } = repair;
    let listed = files::list(dir)?.split_off(&base.index);
    let mut named = BTreeSet::new();
    for file in fs::read_dir(dir)? {
        named.extend(file?.file_name().to_str().and_then(files::id_in));
    }
    let gaps = survey.damaged.iter().filter(|it| matches!(it.cause, Cause::Missing(_)));
    let gaps = gaps.map(|it| it.entries.start..it.first).chain(iter::once(survey.entries..*logged));
    let mut missing = BTreeSet::new();
    for gap in gaps.filter(|it| !it.is_empty()) {
        // A segment keeps its name if any of its files remains. An erasure would miss the keys in a leftover.
        missing.extend(named.range(gap.clone()).filter(|it| !listed.contains_key(it)));
        let entry = gap.start..gap.start + 1;
        // The previous file may only have lost its end.
        let may_continue = listed.range(..=gap.start).next_back().is_some_and(|(&first, &kind)| {
            kind == FileKind::Wal || extend::stored_keys(dir, first, None, entry.clone()).is_ok()
        });
        if !may_continue && log.entries(*logged, entry).is_some() {
            missing.insert(gap.start);
        }
    }
    Ok(missing)
}
