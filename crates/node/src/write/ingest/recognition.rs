//! Recognises data that a view has under another identity: a table in other batches, a file under another path, or a compressed copy.
//!
//! Such a file takes the identity that the view knows, so the rest of a load skips it like any other known file.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_intake::{Intake, RowOrder};
use lineate_ledger::Record;
use lineate_replica::{Cancellation, Replica};
use lineate_state::LoadId;
use lineate_types::{Action, EventIdentity, Hash, Name, Notice, NoticeCode, Phrase, ViewDefinition, phrase};

use super::{
    asked_for,
    sources::{PathValues, Source, Sources, identity, path_values},
};
use crate::{
    Error, Result,
    api::LoadRequest,
    write::{
        Replaced,
        earlier_version::Receiver,
        known_files::{loaded_without_features, replaces_its_rows},
    },
};

/// How many values of a path are left out, in every combination, to find the identity of an earlier load.
const MOST_LEFT_OUT: usize = 8;
/// The subject under which the record of a workbook names its sheet.
const SHEET: &str = "sheet";

/// Settles the identities of the files of a request. Also returns notices about those that are only assumed to be known.
///
/// # Errors
/// Files of several partitions can be the same earlier file, or the caller disconnected.
pub(super) async fn recognise(
    replica: &Replica,
    mut sources: Sources,
    request: &LoadRequest,
    receivers: &[Receiver],
    replaced: Option<&Replaced>,
    cancellation: &Cancellation,
) -> Result<(Sources, Vec<Notice>)> {
    let view = asked_for(receivers)?.view.clone();
    let recognition = Recognition {
        replica: replica.clone(),
        intake: sources.intake(&view, request.reading.clone()),
        view,
        receivers: receivers.to_vec(),
        replaced: replaced.cloned(),
        again: request.again,
        is_of_source: sources.is_of_source,
        cancellation: cancellation.clone(),
    };
    let comparing = tokio::task::spawn_blocking(move || {
        let files = Arc::make_mut(&mut sources.files);
        recognition.unpack(files)?;
        if sources.is_named {
            recognition.identify_named(files)?;
            return Ok((sources, Vec::new()));
        }
        let notices = recognition.identify(files)?;
        Ok((sources, notices))
    });
    comparing.await?
}

/// Compares the files of a request with earlier loads.
struct Recognition {
    replica: Replica,
    /// The version that the request names.
    view: ViewDefinition,
    intake: Intake,
    receivers: Vec<Receiver>,
    replaced: Option<Replaced>,
    again: bool,
    is_of_source: bool,
    cancellation: Cancellation,
}

/// An earlier load of the same bytes.
struct EarlierFile {
    identity: Hash,
    load: LoadId,
    /// Empty if it was erased.
    path: String,
    /// What the view would take from its path today.
    values: PathValues,
}

impl Recognition {
    /// Gives compressed files the identity of their unpacked bytes. That takes a further reading, so it is only done if a copy would
    /// count twice, if a source can meet one, or if the view has these bytes under such an identity.
    fn unpack(&self, files: &mut [Source]) -> Result<()> {
        let meets_copies = {
            let (meta, view) = (self.replica.meta(), &self.view);
            let counts_twice = |receiver: &Receiver| !replaces_its_rows(meta.catalog(), &receiver.view);
            self.receivers.iter().any(counts_twice) || meta.source(&view.project, &view.name).is_some()
        };
        let unknown = files.iter().filter(|file| !meets_copies && !self.is_known(&file.identity));
        let loaded = self.loads_of(&unknown.map(Source::hash).collect());
        let is_cancelled = || self.cancellation.check().is_err();
        for file in files.iter_mut().filter(|file| !file.is_sheet && !self.is_known(&file.identity)) {
            if (meets_copies || loaded.contains_key(&file.hash()))
                && let Some(content) = file.open()?.unpacked_hash(&is_cancelled)
            {
                (file.content, file.identity) = (content, identity(content, file.values.iter()));
            }
        }
        self.cancellation.check()?;
        Ok(())
    }

    /// Gives the table of a named load the identity of its rows, so that a later load without a name finds them in other batches, too.
    fn identify_named(&self, files: &mut [Source]) -> Result<()> {
        if let [file] = files
            && file.values.is_empty()
            && file.identity == file.hash()
            && !self.is_known(&file.identity)
        {
            file.identity =
                self.table_identities(file, true, false)?.first().copied().unwrap_or(file.identity);
        }
        Ok(())
    }

    fn identify(&self, files: &mut [Source]) -> Result<Vec<Notice>> {
        let would_count_twice = !replaces_its_rows(self.replica.meta().catalog(), &self.view);
        let mut by_content: BTreeMap<Hash, Vec<&mut Source>> = BTreeMap::new();
        for file in files.iter_mut().filter(|file| !self.is_known(&file.identity)) {
            by_content.entry(file.hash()).or_default().push(file);
        }
        let mut loaded = self.loads_of(&by_content.keys().copied().collect());
        let mut notices = Vec::new();
        for (content, mut files) in by_content {
            let Some(first) = files.first().map(|first| Source::clone(first)) else { continue };
            let loaded = loaded.remove(&content).unwrap_or_default();
            let is_table = first.values.is_empty();
            let tables = self.table_identities(&first, is_table, !loaded.is_empty())?;
            let table =
                tables.iter().find(|table| self.is_known(table)).or(tables.first().filter(|_| is_table));
            for file in files.iter_mut().filter(|file| file.values.is_empty()) {
                file.identity = table.copied().unwrap_or(file.identity);
            }
            files.retain(|file| !self.again && !self.is_known(&file.identity));
            if files.is_empty() || loaded.is_empty() {
                continue;
            }
            let loaded = if would_count_twice { loaded } else { self.with_shorter_paths(&files, loaded) };
            let earlier = self.earlier_files(&first, loaded)?;
            files.retain(|file| {
                would_count_twice
                    || self.is_of_source
                    || earlier.iter().any(|earlier| earlier.is_end_of(&file.path))
            });
            notices.extend(self.match_paths(files, &earlier, &tables)?);
        }
        Ok(notices)
    }

    /// The loads that can have had these files without some partition directories. If rows replace each other, only such a file is
    /// skipped, so that it does not undo later corrections. One from before the view had all its features is loaded again. A source also
    /// meets overwritten files and those of named loads from before level 11, whose identities hide their content.
    fn with_shorter_paths(
        &self,
        files: &[&mut Source],
        mut loaded: BTreeMap<Hash, LoadId>,
    ) -> BTreeMap<Hash, LoadId> {
        let possible: BTreeSet<Hash> =
            files.iter().flat_map(|file| partial_identities(file, file.values.iter().collect())).collect();
        loaded.retain(|identity, _| self.is_of_source || possible.contains(identity));
        let narrow = loaded_without_features(&self.replica.meta(), &self.view, loaded.keys().copied());
        loaded.retain(|identity, _| !narrow.contains(identity));
        loaded
    }

    fn is_known(&self, identity: &Hash) -> bool {
        let meta = self.replica.meta();
        self.receivers.iter().any(|receiver| meta.load_of_file(receiver.view.history, identity).is_some())
    }

    /// For the wanted hashes of bytes, the identities under which the view has them, and their loads. One that is being replaced does not
    /// count.
    fn loads_of(&self, wanted: &BTreeSet<Hash>) -> BTreeMap<Hash, BTreeMap<Hash, LoadId>> {
        let (meta, mut found) = (self.replica.meta(), BTreeMap::<_, BTreeMap<_, _>>::new());
        let files = meta
            .loads_with_hashes(wanted)
            .into_iter()
            .flat_map(|load| load.files.iter().flatten().map(|file| (load.content_of(*file), *file)));
        for (content, identity) in files.filter(|(content, _)| wanted.contains(content)) {
            let stays =
                |load: &LoadId| !self.replaced.as_ref().is_some_and(|replaced| replaced.takes(&meta, *load));
            if let Some(load) = meta.load_of_file(self.view.history, &identity).filter(stays) {
                found.entry(content).or_default().insert(identity, load);
            }
        }
        found
    }

    /// The identities that a file can have as a table. A new load records the first.
    fn table_identities(&self, file: &Source, is_table: bool, has_known_bytes: bool) -> Result<Vec<Hash>> {
        let counts_rows = |view: &ViewDefinition| view.identity == Some(EventIdentity::Row);
        let mut orders = match self.receivers.iter().any(|receiver| counts_rows(&receiver.view)) {
            true => vec![RowOrder::Ignored, RowOrder::Matters],
            false => vec![RowOrder::Matters, RowOrder::Ignored],
        };
        // The second is that of a load from when the view had another `identity`.
        orders.truncate(if has_known_bytes { 2 } else { usize::from(is_table) });
        let (opened, is_cancelled) = (file.open()?, || self.cancellation.check().is_err());
        let of_order = |order| opened.table_identity(order, &is_cancelled).unwrap_or(file.content);
        let identities = orders.into_iter().map(of_order).collect();
        self.cancellation.check()?;
        Ok(identities)
    }

    /// Reads the recorded paths of the earlier loads of a file's bytes. Leaves out those of other sheets.
    fn earlier_files(&self, file: &Source, loaded: BTreeMap<Hash, LoadId>) -> Result<Vec<EarlierFile>> {
        let (mut found, sheet) = (Vec::new(), self.intake.sheet_read(&file.open()?)?);
        for (identity, load) in loaded {
            self.cancellation.check()?;
            let (path, its_sheet) = self.recorded_path_and_sheet(load, identity)?.unwrap_or_default();
            if its_sheet != sheet {
                continue;
            }
            // A value that does not fit its column differs from all that do.
            if let Ok(values) = path_values(&self.view, &self.intake, &file.upload.open(&path)?) {
                found.push(EarlierFile { identity, load, path, values });
            }
        }
        Ok(found)
    }

    /// The path is empty if it was erased.
    fn recorded_path_and_sheet(
        &self,
        load: LoadId,
        identity: Hash,
    ) -> Result<Option<(String, Option<String>)>> {
        let meta = self.replica.meta();
        let Some(state) = meta.load(load) else { return Ok(None) };
        let Some(Record::Load(recorded)) = meta.ledger().record(&state.record)? else { return Ok(None) };
        let source = recorded.sources.iter().zip(&state.files).find(|(_, file)| **file == Some(identity));
        let record = source.map(|(source, _)| meta.ledger().record(source)).transpose()?.flatten();
        drop(meta);
        let Some(Record::Source(source)) = record else { return Ok(None) };
        let sheet = source.read_as.into_iter().flatten().find(|(subject, _)| subject == SHEET);
        Ok(Some((self.replica.text(source.path).unwrap_or_default(), sheet.map(|(_, name)| name))))
    }

    /// Gives files with equal bytes the identity of an earlier one, unless their paths show that they are in different partitions.
    fn match_paths(
        &self,
        files: Vec<&mut Source>,
        earlier: &[EarlierFile],
        tables: &[Hash],
    ) -> Result<Vec<Notice>> {
        let (mut taken, mut notices) = (BTreeMap::<Hash, Source>::new(), Vec::new());
        for file in files {
            self.cancellation.check()?;
            let possible = earlier.iter().filter(|earlier| earlier.may_be(file, tables));
            let Some(found) =
                possible.max_by_key(|earlier| (earlier.path == file.path, earlier.values == file.values))
            else {
                self.check_decided(file, earlier)?;
                continue;
            };
            let load = found.load;
            let advice = phrase!(
                "load all files of load:l{load} with their partition directories and {replace_load} first";
                replace_load = Action::replace_load(format!("load:l{load}"))
            );
            if let Some(other) =
                taken.insert(found.identity, file.clone()).filter(|other| differ(&other.values, &file.values))
            {
                return Err(refusal(
                    &file.path,
                    phrase!(
                        "`{}` and `{}` both have the bytes of a file of load:l{load}, whose partition is unknown; {advice}",
                        other.path,
                        file.path;
                        advice = advice
                    ),
                ));
            }
            if found.values != file.values {
                let advice = if file.values.len() < found.values.len() {
                    "name it with its partition directories".into()
                } else {
                    advice
                };
                notices.push(Notice::new(
                    NoticeCode::FileSkipped,
                    phrase!(
                        "skipped, since load:l{load} has a file with the same bytes, and only one of their paths names the partition; if \
                         this is another file, {advice}";
                        advice = advice
                    ),
                ).in_file(file.path.clone()));
            }
            file.identity = found.identity;
        }
        Ok(notices)
    }

    /// Refuses a file of a source that can be one of a named load from before level 11, if only an erased path had its partition.
    fn check_decided(&self, file: &Source, earlier: &[EarlierFile]) -> Result<()> {
        let erased = earlier.iter().find(|earlier| self.is_of_source && earlier.path.is_empty());
        match erased.filter(|_| !replaces_its_rows(self.replica.meta().catalog(), &self.view)) {
            None => Ok(()),
            Some(EarlierFile { load, .. }) => Err(refusal(
                &file.path,
                phrase!(
                    "it has the bytes of a file of load:l{load}, whose path was erased, so its events may count twice; discard it, and \
                     if it is of another partition, load it with {ingest}";
                    ingest = Action::command_ingest()
                ),
            )),
        }
    }
}

/// An error that knows its file, so that a source can reject this file and load the others.
fn refusal(path: &str, why: Phrase) -> Error {
    let cause = Box::new(lineate_intake::Error::Format(why));
    lineate_intake::Error::InFile { file: path.to_owned(), cause }.into()
}

impl EarlierFile {
    /// Whether no value in its path or in its identity tells it from a file.
    fn may_be(&self, file: &Source, tables: &[Hash]) -> bool {
        if differ(&self.values, &file.values) {
            return false;
        }
        let mut values: Vec<_> = self.values.iter().chain(&file.values).collect();
        values.sort();
        values.dedup();
        // Its identity lacks the columns that the view or its path lacked then, and can have those of a later version. Before level 11,
        // that of a named load or an overwritten file said nothing about its content.
        self.identity == file.hash()
            || self.has_partitions_of(file)
            || tables.contains(&self.identity)
            || partial_identities(file, values).any(|partial| partial == self.identity)
    }

    /// Whether it has the same partition directories as a file, as far as both go up. If its path was erased, the file must need none.
    fn has_partitions_of(&self, file: &Source) -> bool {
        (!self.path.is_empty() || file.values.is_empty())
            && partitions_in(&self.path).zip(partitions_in(&file.path)).all(|(own, other)| own == other)
    }

    /// Whether a path ends with its own.
    fn is_end_of(&self, path: &str) -> bool {
        path.ends_with(self.path.trim_start_matches(['.', '/', '\\']))
    }
}

/// The directories of a path that can be partitions, from the innermost one.
fn partitions_in(path: &str) -> impl Iterator<Item = &str> {
    path.rsplit(['/', '\\']).skip(1).filter(|directory| directory.contains('='))
}

/// The identities of a file's bytes and of its content with each subset of some values.
fn partial_identities(file: &Source, values: Vec<&(Name, Option<String>)>) -> impl Iterator<Item = Hash> {
    let contents = [file.hash(), file.content];
    (0..1_usize << values.len().min(MOST_LEFT_OUT)).flat_map(move |left_out| {
        let kept =
            values.iter().enumerate().filter(|(at, _)| *at >= MOST_LEFT_OUT || left_out & (1 << at) == 0);
        contents.map(|content| identity(content, kept.clone().map(|(_, value)| *value)))
    })
}

/// Whether two paths have different values for a column.
fn differ(one: &PathValues, other: &PathValues) -> bool {
    one.iter().any(|(column, value)| other.iter().any(|(same, found)| same == column && found != value))
}
