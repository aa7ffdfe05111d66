//! The journal of a member's damage and repairs: a file that survives them, also a change of the id.
//!
//! The file has one line of JSON and one with its SHA-1. If it is damaged, a new one begins with that finding. The checks find
//! unrepaired damage again.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha1::{Digest as _, Sha1};
use stanchion_disk::{Disk, OpenOptions};
use stanchion_wal::Entry;

use crate::boot::{BootError, Layout, at};
use crate::small_file;
use crate::supervisor::{Damage, Finding};

/// Number of the file's format.
const FORMAT: u32 = 1;
/// Number of events that are kept.
const EVENTS_MAX: usize = 100;
/// Maximum length of the description of damage, in characters.
const WHAT_MAX: usize = 500;
/// Size of a file in bytes beyond which it is invalid.
const FILE_MAX: u64 = 16 << 20;
/// Upper bound of the files that a repair and its start add to a data directory.
const REPAIR_FILES: usize = 8;
const DAY_SECONDS: u64 = 24 * 60 * 60;

/// The word in logs and metrics for an event without a [`Remedy`].
pub const PENDING: &str = "pending";

/// The beginning of the description of an outvote. Earlier releases have no other mark for one.
pub(crate) const OUTVOTED: &str = "the majority of the members has other data";

/// A part of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Part {
    /// The write-ahead log. It is repaired first, because the repair of the database writes to it.
    Log,
    /// The database.
    Database,
    /// The checkpoint with the checksums.
    Checkpoint,
    /// A snapshot file.
    Snapshot,
    /// The journal itself.
    Journal,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Part::Log => "log",
            Part::Database => "database",
            Part::Checkpoint => "checkpoint",
            Part::Snapshot => "snapshot",
            Part::Journal => "journal",
        })
    }
}

/// The response to damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// The database of a peer has replaced the own one.
    Fetched,
    /// The database was built from the log.
    Replayed,
    /// The database was built from an archive and the log.
    Restored,
    /// The log has dropped entries that the database has.
    DroppedEntries,
    /// The member has begun again without data.
    NewId,
    /// The file was written again from the member's state.
    Rewritten,
    /// The member goes on with the damage, because no majority can repair it now.
    None,
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Remedy::Fetched => "fetched the database of a peer",
            Remedy::Replayed => "rebuilt the database from the log",
            Remedy::Restored => "rebuilt the database from the archive and the log",
            Remedy::DroppedEntries => "dropped log entries that the database has",
            Remedy::NewId => "began again with a new id",
            Remedy::Rewritten => "wrote the file again",
            Remedy::None => "refuses the requests that need damaged rows",
        })
    }
}

/// One finding of damage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Time of the finding, in seconds since 1970.
    pub at: u64,
    /// The damaged part.
    pub part: Part,
    /// Description of the damage.
    pub what: String,
    /// The response; `None` while the repair is pending.
    pub remedy: Option<Remedy>,
    /// The majority has had other data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_outvote: bool,
}

impl Event {
    /// Creates a pending event.
    #[must_use]
    pub fn new(at: u64, part: Part, what: impl fmt::Display) -> Event {
        let what = what.to_string().chars().take(WHAT_MAX).collect();
        Event { at, part, what, remedy: None, is_outvote: false }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Contents {
    format: u32,
    events: Vec<Event>,
    /// The writer has set [`Event::is_outvote`]. Earlier releases drop both fields.
    #[serde(default)]
    marks_outvotes: bool,
    /// Indexes of log entries that had no effect, because they needed damaged rows.
    refused: Vec<u64>,
    /// Index and [`entry_checksum`] of these entries. Commit 0931da81 ignores the field, and writes none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    refused_checksums: BTreeSet<(u64, u32)>,
    /// Peer URLs of the other members at the last finding.
    peers: Vec<String>,
    /// Members have differed at the last comparison. This member may be sound, so it has no event for that.
    #[serde(default)]
    is_disputed: bool,
    /// Time at which a comparison has ended the last dispute or outvote, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settled_ms: Option<u64>,
}

impl Contents {
    fn has_checksum(&self, index: u64) -> bool {
        self.refused_checksums.range((index, 0)..=(index, u32::MAX)).next().is_some()
    }

    /// Whether `entry` was refused. The file may have outlived its log, and another one has other entries at the same indexes.
    fn has_refused(&self, Entry { index, data, .. }: &Entry) -> bool {
        self.refused.contains(index)
            && (!self.has_checksum(*index)
                || self.refused_checksums.contains(&(*index, entry_checksum(data))))
    }
}

/// The journal. Each change is durable when its method returns. The default one has no file.
///
/// # Errors
/// The methods fail with [`BootError::Io`] if the file cannot be written.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    files: Option<(Arc<dyn Disk>, Layout)>,
    contents: Contents,
    /// Why the file could not be read, until that is recorded.
    fault: Option<String>,
    /// The last finding since the opening. Its repetition only writes the file again.
    last_finding: Option<Event>,
}

fn checksum(json: &str) -> String {
    Sha1::digest(json).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Identifies the data of an entry, which includes the id of its request.
fn entry_checksum(data: &[u8]) -> u32 {
    u32::from_le_bytes(*Sha1::digest(data).first_chunk().expect("SHA-1 has 20 bytes"))
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Contents> {
    if disk.metadata(path)?.len > FILE_MAX {
        return Err(io::Error::other("it is too large"));
    }
    let text = String::from_utf8(disk.read(path)?).unwrap_or_default();
    let checked = text.split_once('\n').filter(|(json, sum)| sum.trim_end() == checksum(json));
    let (json, _) = checked.ok_or_else(|| io::Error::other("its checksum is wrong"))?;
    let contents = serde_json::from_str(json).ok().filter(|contents: &Contents| contents.format == FORMAT);
    let mut contents = contents.ok_or_else(|| io::Error::other("it has an unknown format"))?;
    if !std::mem::replace(&mut contents.marks_outvotes, true) {
        for event in &mut contents.events {
            event.is_outvote = event.remedy == Some(Remedy::None) && event.what.starts_with(OUTVOTED);
        }
    }
    Ok(contents)
}

impl Journal {
    /// Reads the journal. A member without damage has no file.
    #[must_use]
    pub fn open(disk: Arc<dyn Disk>, layout: &Layout) -> Journal {
        let empty = Contents { format: FORMAT, marks_outvotes: true, ..Contents::default() };
        let (contents, fault) = match read(&*disk, &layout.repairs) {
            Ok(contents) => (contents, None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (empty, None),
            Err(error) => (empty, Some(format!("{}: {error}", layout.repairs.display()))),
        };
        Journal { files: Some((disk, layout.clone())), contents, fault, last_finding: None }
    }

    /// Replaces a file that could not be read by one with that finding.
    pub fn renew(&mut self, seconds: u64) -> Result<(), BootError> {
        let Some(fault) = self.fault.take() else { return Ok(()) };
        let what =
            format!("{fault}; earlier findings are lost, and a rebuild may apply writes that were refused");
        self.record(Event { remedy: Some(Remedy::Rewritten), ..Event::new(seconds, Part::Journal, what) })
    }

    /// Reads the file again, and describes invalid contents. The next change replaces them.
    #[must_use]
    pub fn find_damage(&self) -> Option<String> {
        let (disk, Layout { repairs: path, .. }) = self.files.as_ref()?;
        let error = read(&**disk, path).err().filter(|error| error.kind() == io::ErrorKind::Other)?;
        Some(format!("{}: {error}", path.display()))
    }

    /// Checks that a repair could create its files, by creating and removing as many empty ones. A start creates a missing directory.
    pub fn check_directories(&self) -> Result<(), BootError> {
        let Some((disk, layout)) = &self.files else { return Ok(()) };
        // A start removes files with these names.
        let drafts = (1..=REPAIR_FILES).map(|number| layout.snap.join(format!("db.tmp.{number}")));
        let paths: Vec<_> = drafts.chain([layout.wal.join("1.tmp")]).collect();
        let created = paths.iter().try_for_each(|path| {
            super::ignore_missing(disk.open(path, OpenOptions::create()).map(drop)).map_err(at(path))
        });
        paths.iter().for_each(|path| _ = disk.remove_file(path));
        created
    }

    /// The last events, oldest first.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        &self.contents.events
    }

    /// The damage to repair next.
    #[must_use]
    pub fn pending(&self) -> Option<&Event> {
        self.events().iter().filter(|event| event.remedy.is_none()).min_by_key(|event| event.part)
    }

    /// Number of repairs of the database and the log in the day before `seconds`.
    #[must_use]
    pub fn repairs_within_a_day(&self, seconds: u64) -> usize {
        let counts = |event: &&Event| !matches!(event.remedy, None | Some(Remedy::None | Remedy::Rewritten));
        self.events().iter().filter(counts).filter(|event| seconds.abs_diff(event.at) < DAY_SECONDS).count()
    }

    /// Peer URLs of the other members at the last finding.
    #[must_use]
    pub fn peers(&self) -> &[String] {
        &self.contents.peers
    }

    /// Sets the peer URLs of the other members, if the caller knows any. The next change stores them.
    pub fn set_peers(&mut self, urls: Vec<String>) {
        if !urls.is_empty() {
            self.contents.peers = urls;
        }
    }

    /// Adds an event, unless the repair of its part is pending.
    pub fn record(&mut self, event: Event) -> Result<(), BootError> {
        let events = &mut self.contents.events;
        if !events.iter().any(|other| other.part == event.part && other.remedy.is_none()) {
            events.push(event);
            events.drain(..events.len().saturating_sub(EVENTS_MAX));
        }
        self.save()
    }

    /// Adds a finding of a running member. It replaces the last event if the member has only tolerated that one.
    pub fn record_finding(
        &mut self,
        seconds: u64,
        finding: &Finding,
        is_pending: bool,
    ) -> Result<(), BootError> {
        if finding.damage == Damage::Disputed {
            self.contents.is_disputed = true;
            return self.save();
        }
        let remedy = (!is_pending).then_some(Remedy::None);
        let is_outvote = finding.damage == Damage::Diverged && !is_pending;
        let event = Event { remedy, is_outvote, ..Event::new(seconds, finding.part(), &finding.what) };
        let is_repeated =
            |last: &Event| Event { at: seconds, ..last.clone() } == event && self.events().contains(last);
        if self.last_finding.as_ref().is_some_and(is_repeated) {
            return self.save();
        }
        self.last_finding = Some(event.clone());
        self.contents.events.pop_if(|last| {
            last.part == event.part && last.remedy == Some(Remedy::None) && (!last.is_outvote || is_outvote)
        });
        self.record(event)
    }

    /// Whether the last finding has had no repair, or may have been lost with the file.
    #[must_use]
    pub fn has_tolerated_damage(&self) -> bool {
        self.events()
            .last()
            .is_some_and(|last| last.remedy == Some(Remedy::None) || last.part == Part::Journal)
    }

    /// Whether a majority has had other data than this database. It then needs a comparison before it is served.
    #[must_use]
    pub fn was_outvoted(&self) -> bool {
        let is_replaced = |event: &Event| {
            matches!(
                event.remedy,
                Some(Remedy::Fetched | Remedy::Replayed | Remedy::Restored | Remedy::NewId)
            )
        };
        self.events().iter().rev().take_while(|event| !is_replaced(event)).any(|event| event.is_outvote)
    }

    /// Whether members have had different data, and no comparison has confirmed this database since.
    #[must_use]
    pub fn was_disputed(&self) -> bool {
        self.contents.is_disputed
    }

    /// Whether the member is in a dispute, or outvoted. In both cases, its database may be the right one.
    #[must_use]
    pub fn has_differed(&self) -> bool {
        self.was_disputed() || self.was_outvoted()
    }

    /// The last time at which this member knew of different data, in milliseconds since 1970.
    #[must_use]
    pub fn last_disputed_ms(&self, now_ms: u64) -> Option<u64> {
        if self.has_differed() { Some(now_ms) } else { self.contents.settled_ms }
    }

    /// Ends an outvote or a dispute, because a comparison has confirmed the database.
    pub fn settle(&mut self, now_ms: u64) -> Result<(), BootError> {
        self.contents.settled_ms = self.last_disputed_ms(now_ms);
        self.end_outvote()
    }

    /// Ends an outvote or a dispute, because the member has another database.
    pub fn end_outvote(&mut self) -> Result<(), BootError> {
        if !std::mem::take(&mut self.contents.is_disputed) && !self.was_outvoted() {
            return Ok(());
        }
        self.contents.events.retain(|event| !event.is_outvote);
        self.save()
    }

    /// Ends the pending repair of a part.
    pub fn close(&mut self, part: Part, remedy: Remedy) -> Result<(), BootError> {
        let is_pending = |event: &&mut Event| event.part == part && event.remedy.is_none();
        let Some(event) = self.contents.events.iter_mut().find(is_pending) else { return Ok(()) };
        event.remedy = Some(remedy);
        self.save()
    }

    /// Removes the pending damage of the log, because the member continues with this log as it is.
    pub(super) fn withdraw_log_damage(&mut self) -> Result<(), BootError> {
        let is_pending = |event: &Event| event.part == Part::Log && event.remedy.is_none();
        let Some(at) = self.events().iter().position(is_pending) else { return Ok(()) };
        self.contents.events.remove(at);
        self.save()
    }

    /// Records that an entry had no effect, because it needed a damaged row. Call this before its client gets the error.
    pub fn refuse(&mut self, index: u64, data: &[u8]) -> Result<(), BootError> {
        self.contents.refused.push(index);
        self.contents.refused_checksums.insert((index, entry_checksum(data)));
        self.save()
    }

    /// Empties the refused entries, so that they have no effect on a repaired database either.
    pub fn blank_refused(&self, entries: &mut [Entry]) {
        for entry in entries.iter_mut().filter(|entry| self.contents.has_refused(entry)) {
            entry.data.clear();
        }
    }

    /// Index of the last refused entry that has no checksum; 0 if there is none.
    pub(super) fn last_refused(&self) -> u64 {
        self.contents
            .refused
            .iter()
            .copied()
            .filter(|index| !self.contents.has_checksum(*index))
            .max()
            .unwrap_or(0)
    }

    /// Forgets the refused entries. Their indexes have no meaning for another log.
    pub(super) fn forget_refused(&mut self) -> Result<(), BootError> {
        self.contents.refused_checksums.clear();
        if std::mem::take(&mut self.contents.refused).is_empty() { Ok(()) } else { self.save() }
    }

    /// Ends all repairs, because the directory has a new member.
    pub(super) fn begin_member(&mut self) -> Result<(), BootError> {
        self.end_outvote()?;
        while let Some(open) =
            self.contents.events.iter_mut().find(|it| it.remedy.is_none_or(|it| it == Remedy::None))
        {
            open.remedy = Some(Remedy::NewId);
            self.save()?;
        }
        self.forget_refused()
    }

    fn save(&self) -> Result<(), BootError> {
        let Some((disk, Layout { repairs: path, .. })) = &self.files else { return Ok(()) };
        let json = serde_json::to_string(&self.contents).expect("a journal has a JSON form");
        let text = format!("{json}\n{}\n", checksum(&json));
        small_file::write(&**disk, path, text.as_bytes()).map_err(at(path))
    }
}

#[cfg(test)]
mod tests {
    use stanchion_disk::SimDisk;

    use super::*;

    fn opener() -> (SimDisk, Layout, impl Fn() -> Journal) {
        let (disk, layout) = (SimDisk::new(1), Layout::new(Path::new("/data"), None));
        disk.create_dir_all(&layout.member, 0o700).unwrap();
        (disk.clone(), layout.clone(), move || Journal::open(Arc::new(disk.clone()), &layout))
    }

    #[test]
    fn a_damaged_journal_is_a_finding_and_a_missing_one_is_not() {
        let (disk, layout, open) = opener();
        open().renew(5).unwrap();
        assert_eq!(open().events(), []);
        open().refuse(7, b"put").unwrap();
        disk.flip_bit(&layout.repairs, 20, 0).unwrap();
        open().renew(5).unwrap();
        let journal = open();
        let [Event { at: 5, part: Part::Journal, what, .. }] = journal.events() else {
            panic!("{journal:?}")
        };
        assert!(what.contains("its checksum is wrong") && journal.has_tolerated_damage(), "{what}");
    }

    #[test]
    fn an_open_journal_finds_its_damage_and_loses_nothing() {
        let (disk, layout, open) = opener();
        let mut journal = open();
        assert_eq!(journal.find_damage(), None);
        journal.record_finding(5, &Finding::new(Damage::Disputed, ""), false).unwrap();
        disk.flip_bit(&layout.repairs, 20, 0).unwrap();
        let what = journal.find_damage().unwrap();
        journal
            .record(Event { remedy: Some(Remedy::Rewritten), ..Event::new(6, Part::Journal, what) })
            .unwrap();
        assert!(journal.find_damage().is_none() && open().was_disputed());
    }

    #[test]
    fn the_check_of_the_directories_names_a_file_that_cannot_be_created() {
        let (disk, layout, open) = opener();
        disk.create_dir_all(&layout.snap, 0o700).unwrap();
        open().check_directories().unwrap();
        disk.create_dir_all(&layout.wal.join("1.tmp"), 0o700).unwrap();
        assert!(open().check_directories().unwrap_err().to_string().contains("wal/1.tmp"));
        assert_eq!(disk.list(&layout.snap).unwrap(), [""; 0]);
    }

    /// Whether the journal empties an entry.
    fn blanks(journal: &Journal, index: u64, data: &'static str) -> bool {
        let mut entries = [Entry { index, term: 2, kind: 0, data: data.into(), encoded: "".into() }];
        journal.blank_refused(&mut entries);
        entries[0].data.is_empty()
    }

    #[test]
    fn another_entry_at_a_refused_index_keeps_its_effect() {
        let (_, _, open) = opener();
        open().refuse(7, b"refused").unwrap();
        assert!(blanks(&open(), 7, "refused"));
        assert!(!blanks(&open(), 7, "of another log") && !blanks(&open(), 8, "refused"));
        assert_eq!(open().last_refused(), 0, "a shorter log does not end the refusal");
        open().refuse(7, b"of another log").unwrap();
        assert!(blanks(&open(), 7, "refused") && blanks(&open(), 7, "of another log"));
    }

    #[test]
    fn a_journal_without_checksums_of_entries_opens_completely() {
        let (disk, layout, open) = opener();
        let json = r#"{"format":1,"events":[{"at":5,"part":"database","what":"row 3","remedy":"none"}],"refused":[7],"peers":["http://b"]}"#;
        small_file::write(&disk, &layout.repairs, format!("{json}\n{}\n", checksum(json)).as_bytes())
            .unwrap();
        open().refuse(9, b"later").unwrap();
        let journal = open();
        assert_eq!(
            journal.events(),
            [Event { remedy: Some(Remedy::None), ..Event::new(5, Part::Database, "row 3") }]
        );
        assert_eq!((journal.peers(), journal.last_refused()), (&["http://b".to_owned()][..], 7));
        assert!(blanks(&journal, 7, "any") && blanks(&journal, 9, "later") && !blanks(&journal, 9, "any"));
    }

    #[test]
    fn only_a_journal_of_an_earlier_release_marks_an_outvote_by_its_text() {
        let (disk, layout, open) = opener();
        open().record_finding(1, &Finding::new(Damage::Rows, OUTVOTED), false).unwrap();
        assert!(!open().was_outvoted());
        let json = r#"{"format":1,"events":[{"at":5,"part":"database","what":"the majority of the members has other data: keys","remedy":"none"}],"refused":[],"peers":[]}"#;
        small_file::write(&disk, &layout.repairs, format!("{json}\n{}\n", checksum(json)).as_bytes())
            .unwrap();
        assert!(open().was_outvoted());
        open().refuse(9, b"writes the file again").unwrap();
        assert!(open().was_outvoted());
    }

    #[test]
    fn a_dispute_is_no_event_and_lasts_until_the_database_is_confirmed() {
        let (_, _, open) = opener();
        open().record_finding(1, &Finding::new(Damage::Disputed, "keys"), false).unwrap();
        assert!(open().was_disputed() && open().events().is_empty());
        assert_eq!(open().last_disputed_ms(4), Some(4));
        [5, 6].into_iter().for_each(|now_ms| open().settle(now_ms).unwrap());
        assert_eq!(open().last_disputed_ms(7), Some(5));
        assert!(!open().was_disputed());
    }

    #[test]
    fn an_outvote_lasts_until_the_database_is_confirmed_or_replaced() {
        let (_, _, open) = opener();
        let outvote = || open().record_finding(1, &Finding::new(Damage::Diverged, "keys"), false).unwrap();
        outvote();
        open().record_finding(2, &Finding::new(Damage::Stalled, "page 7"), false).unwrap();
        assert!(open().was_outvoted());
        open().end_outvote().unwrap();
        assert!(!open().was_outvoted());
        outvote();
        open().record(Event::new(3, Part::Database, "it is missing")).unwrap();
        open().close(Part::Database, Remedy::Fetched).unwrap();
        assert!(!open().was_outvoted());
    }
}
