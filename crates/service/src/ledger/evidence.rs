//! Collects evidence for a node: its record and everything it was made from, what was said about them, their texts, and one proof for
//! all of them. Everything is as of one signed checkpoint, so the same checkpoint makes the same files.

use std::collections::BTreeSet;

use lineate_evidence::{
    Bundle, Item, SignedCheckpoint,
    archive::{EVIDENCE, File},
    proof_text,
};
use lineate_ledger::{
    Commitment, Entry, Record, SealedText,
    graph::{At, Direction, WalkOptions, WalkPage, Walker},
    merkle::{NodeIndex, Nodes, TreeHash, prove_set},
    record::{Assertion, Kind, Role},
    render::{self, RenderContext},
    row_table::ROW_TABLE,
};
use lineate_proto::v1::{CollectRequest, EvidencePart, Progress, progress::Unit};
use lineate_types::{Hash, Name, NodeRef, limits};

use crate::{
    App, Error, Result, ledger, lineage,
    messages::parse,
    streams::{Events, read_ahead},
};

/// How many records are read between two progress reports.
const RECORDS_PER_REPORT: usize = 256;
/// The most records and edges of a lineage that is not folded. Each takes about a kilobyte of the archive.
const UNFOLDED_SIZE: usize = 10_000;

/// Sends progress to the caller. Fails if the caller disconnected.
type Report<'a> = dyn FnMut(Progress) -> Result<()> + 'a;

/// Streams the files of an archive, with progress if the caller asks for it.
///
/// # Errors
/// The node does not exist or is an agent, the head of the ledger cannot be signed, or there are too many heavy requests.
pub async fn collect(app: &App, request: CollectRequest) -> Result<Events<EvidencePart>> {
    let CollectRequest { node, without_texts, with_progress, fold } = request;
    let wanted = app.own_node(&parse::node(&node)?)?;
    let permit = app.heavy_permit()?;
    // Found first, so that the checkpoint covers it.
    let subject = ledger::entry(app, &wanted)?;
    let mut collection = Collection::new(app, subject, without_texts, None).await?;
    collection.may_fold = fold;
    Ok(stream(app, permit, collection, with_progress, Vec::new()))
}

/// Streams the evidence of a model with the record of an explanation and those behind its values, and then further files. The caller has
/// checked the role.
///
/// # Errors
/// The head of the ledger cannot be signed.
pub(crate) async fn with_record(
    app: &App,
    permit: impl Send + 'static,
    model: Entry,
    explanation: Entry,
    origins: BTreeSet<u64>,
    may_fold: bool,
    files: Vec<File>,
) -> Result<Events<EvidencePart>> {
    let mut collection = Collection::new(app, model, false, Some(explanation.seq)).await?;
    collection.may_fold = may_fold;
    collection.origins = origins;
    Ok(stream(app, permit, collection, true, files))
}

fn stream(
    app: &App,
    permit: impl Send + 'static,
    mut collection: Collection,
    with_progress: bool,
    further: Vec<File>,
) -> Events<EvidencePart> {
    read_ahead(app, permit, move |send| {
        collection.with_hashes = records_with_hashes(&collection.app, &collection.subject);
        let mut report = |progress: Progress| -> Result<()> {
            if with_progress {
                send(EvidencePart { progress: Some(progress), ..EvidencePart::default() })?;
            }
            Ok(())
        };
        let mut files = collection.files(&mut report)?;
        files.extend(further);
        let total: usize = files.iter().map(|file| file.content.len()).sum();
        let mut sent = 0;
        for File { name, content } in files {
            send(EvidencePart { file: name, ..EvidencePart::default() })?;
            for piece in content.chunks(limits::CHUNK_BYTES) {
                sent += piece.len();
                let progress = with_progress.then(|| step("downloading", Unit::Bytes, sent, Some(total)));
                send(EvidencePart { file: String::new(), data: piece.to_vec().into(), progress })?;
            }
        }
        Ok(())
    })
}

/// The only records whose hashes of data the evidence may have. `None` if the subject is no training set, or no rows were erased.
///
/// A certificate has all rows that are left. With them, the hash of a file or of an earlier copy would confirm a guess of the erased ones.
fn records_with_hashes(app: &App, subject: &Entry) -> Option<BTreeSet<Hash>> {
    let has_erased = app.node().rows().read().erasures().begun() > 0;
    (has_erased && app.protects_records() && subject.kind == Kind::Dataset).then(|| {
        let mut records = app.node().meta().read().rows_read_by(subject.record);
        records.retain(|record| app.node().meta().read().row_table_listing(record).is_none());
        records.insert(subject.record);
        records
    })
}

/// What is collected.
struct Collection {
    app: App,
    subject: Entry,
    signed: SignedCheckpoint,
    without_texts: bool,
    /// Whether a large lineage stops at collections. A certificate needs all loads.
    may_fold: bool,
    /// See [`records_with_hashes`].
    with_hashes: Option<BTreeSet<Hash>>,
    /// The position of the only record of an explanation that it has. Those of other predictions say nothing about the model.
    explanation: Option<u64>,
    /// The positions of the records behind the values of that explanation. They come without their ancestors.
    origins: BTreeSet<u64>,
}

/// The tree of the ledger, locked for one node at a time. A long proof would otherwise delay commands.
struct Tree<'a>(&'a App);

impl Nodes for Tree<'_> {
    fn node(&self, index: NodeIndex) -> Option<TreeHash> {
        self.0.node().meta().read().ledger().tree().node(index)
    }
}

impl Collection {
    async fn new(app: &App, subject: Entry, without_texts: bool, explanation: Option<u64>) -> Result<Self> {
        let signed = app.signed_checkpoint().await?;
        Ok(Self {
            app: app.clone(),
            subject,
            signed,
            without_texts,
            may_fold: false,
            with_hashes: None,
            explanation,
            origins: BTreeSet::new(),
        })
    }

    fn files(&self, report: &mut Report<'_>) -> Result<Vec<File>> {
        let Self { app, subject, signed, .. } = self;
        let file = |name: &str, content: Vec<u8>| File { name: name.to_owned(), content };
        let (ancestors, is_folded) = self.ancestors(report)?;
        let selected = self.select(ancestors, is_folded)?;
        let indices: Vec<u64> = selected.iter().copied().collect();
        let bundle = Bundle {
            subject: subject.record,
            checkpoint: signed.note.clone(),
            items: self.items(&selected, report)?,
            proof: prove_set(&Tree(app), &indices, signed.checkpoint.size)?.path,
        };
        let tree_size = signed.checkpoint.size;
        let proof = app.node().meta().read().ledger().tree().prove_inclusion(subject.seq, tree_size)?;
        let text = proof_text::inclusion(&subject.encode(), &proof, &signed.note);
        let receipt = app.signer().receipt(signed, &proof, &subject.record.to_string())?;
        let mut files = vec![
            file(EVIDENCE, if is_folded { bundle.encode_folded() } else { bundle.encode() }),
            file("checkpoint.txt", signed.note.clone().into()),
            file("subject.tlog-proof", text.into()),
        ];
        files.extend(receipt.map(|receipt| file("subject.cose", receipt)));
        files.extend(self.graphs(report)?);
        Ok(files)
    }

    /// Adds the inputs that folded evidence must have, such as the run of a load. An origin can be an ancestor that was folded away. A
    /// checker then reaches it from the subject, and asks for these inputs.
    fn add_required_inputs(&self, selected: &mut BTreeSet<u64>) {
        let (mut left, mut seen) = (vec![self.subject.seq], BTreeSet::new());
        while let Some(seq) = left.pop() {
            let meta = self.app.node().meta().read();
            let ledger = meta.ledger();
            let Some(entry) = ledger.entry_at(seq) else { continue };
            for edge in ledger.graph().edges(entry.record, Direction::Up, At::Newest) {
                let Some(input) = ledger.entry(&edge.target) else { continue };
                let may_lack = match entry.kind {
                    Kind::Collection => true,
                    Kind::Load => edge.role == Role::WasDerivedFrom,
                    Kind::Dataset => matches!(input.kind, Kind::Load | Kind::Seal | Kind::Collection),
                    _ => matches!(edge.role, Role::Generated | Role::PartOf),
                };
                if (!may_lack || selected.contains(&input.seq)) && seen.insert(input.seq) {
                    selected.insert(input.seq);
                    left.push(input.seq);
                }
            }
        }
    }

    /// The sequence numbers of all records to include.
    fn select(&self, ancestors: BTreeSet<u64>, is_folded: bool) -> Result<BTreeSet<u64>> {
        let mut selected = ancestors;
        let descriptions: Vec<u64> = selected.iter().flat_map(|seq| self.descriptions(*seq)).collect();
        let gaps: Vec<u64> = selected.iter().flat_map(|seq| self.later_gaps(*seq, &selected)).collect();
        for seq in descriptions {
            if !self.is_private_link(seq)? {
                selected.insert(seq);
            }
        }
        selected.extend(gaps);
        selected.extend(&self.origins);
        if is_folded && !self.origins.is_empty() {
            self.add_required_inputs(&mut selected);
        }
        let size = self.signed.checkpoint.size;
        let of_kind = |kind: Kind| -> Vec<u64> {
            let meta = self.app.node().meta().read();
            meta.ledger().entries_of(kind).map(|entry| entry.seq).filter(|seq| *seq < size).collect()
        };
        selected.extend([Kind::Genesis, Kind::SigningKey].into_iter().flat_map(of_kind));
        let erasures = of_kind(Kind::Erasure);
        if erasures.is_empty() {
            return Ok(selected);
        }
        let mut commitments: BTreeSet<Commitment> = BTreeSet::new();
        for seq in &selected {
            commitments.extend(self.record(*seq)?.1.commitments());
        }
        for seq in erasures {
            if let (_, Record::Erasure(erasure)) = self.record(seq)?
                && !erasure.texts.is_disjoint(&commitments)
            {
                selected.insert(seq);
            }
        }
        Ok(selected)
    }

    /// Whether a record links columns in a project that the caller may not read. No id commits to a link, so the proofs hold without it.
    fn is_private_link(&self, seq: u64) -> Result<bool> {
        let entry = self.app.node().meta().read().ledger().entry_at(seq);
        if entry.is_none_or(|entry| entry.kind != Kind::Link) {
            return Ok(false);
        }
        let (_, record) = self.record(seq)?;
        Ok(
            matches!(&record, Record::Link(link) if !link.columns.is_empty() && !self.app.may_use(&link.project)),
        )
    }

    /// Reads an entry with its record. Locks the ledger only for this.
    fn record(&self, seq: u64) -> Result<(Entry, Record)> {
        let meta = self.app.node().meta().read();
        let entry = meta.ledger().entry_at(seq);
        let entry = entry.ok_or_else(|| Error::Stopped(format!("entry {seq} of the ledger is missing")))?;
        Ok((entry, meta.ledger().record_of(&entry)?))
    }

    /// The subject, and everything that its id commits to. Also says whether members of collections are left out.
    fn ancestors(&self, report: &mut Report<'_>) -> Result<(BTreeSet<u64>, bool)> {
        let mut is_folded = false;
        let mut ancestors = BTreeSet::new();
        for page in self.walk(WalkOptions { committed: true, ..WalkOptions::default() })? {
            let page = page?;
            is_folded |= page.depth_limited;
            let records = page.nodes.into_iter().filter(|found| found.node.kind.is_some());
            ancestors.extend(records.map(|found| found.node.seq));
            report(step("finding records", Unit::Entries, ancestors.len(), None))?;
            if ancestors.len() > limits::EVIDENCE_RECORDS {
                return Err(Error::Busy(format!(
                    "it was made from more than {} records, which is the most that one archive can have",
                    limits::EVIDENCE_RECORDS
                )));
            }
        }
        Ok((ancestors, is_folded))
    }

    /// The pages of a walk from the subject, as of the checkpoint.
    fn walk(&self, options: WalkOptions) -> Result<impl Iterator<Item = Result<WalkPage>>> {
        let is_large =
            |first: WalkPage| !first.is_complete() || first.nodes.len() + first.edges.len() > UNFOLDED_SIZE;
        let folds = self.may_fold && self.pages(options, false)?.next().transpose()?.is_some_and(is_large);
        self.pages(options, folds)
    }

    fn pages(&self, options: WalkOptions, folds: bool) -> Result<impl Iterator<Item = Result<WalkPage>>> {
        let options = WalkOptions { at: At::Size(self.signed.checkpoint.size), ..options };
        let app = &self.app;
        let mut walker =
            Walker::begin(app.node().meta().read().ledger().graph(), self.subject.record, &options)?;
        if folds {
            walker.stop_at_collections(app.node().meta().read().ledger().graph());
        }
        let mut dependencies = lineate_node::impact::Dependencies::at(walker.size());
        if !options.committed {
            walker = walker.along_all_dependencies();
            dependencies.begin_walk();
        }
        let mut is_over = false;
        Ok(std::iter::from_fn(move || {
            if is_over {
                return None;
            }
            let walked = if options.committed {
                lineage::in_slices(app, |graph, most| Ok(walker.advance(graph, most)))
            } else {
                lineage::fill_page(app, &mut dependencies, &mut walker);
                Ok(())
            };
            let page = walked.map(|()| walker.page());
            is_over = page.as_ref().map_or(true, WalkPage::is_complete);
            Some(page)
        }))
    }

    /// The records that say something about a record, such as approvals, metrics and aliases, and what these name.
    fn descriptions(&self, seq: u64) -> Vec<u64> {
        let meta = self.app.node().meta().read();
        let ledger = meta.ledger();
        let Some(described) = ledger.entry_at(seq) else { return Vec::new() };
        let at = At::Size(self.signed.checkpoint.size);
        let graph = ledger.graph();
        let mut found = Vec::new();
        for edge in graph.edges(described.record, Direction::Down, at) {
            if !matches!(edge.role, Role::About | Role::Used) {
                continue;
            }
            let Some(entry) = ledger.entry(&edge.target) else { continue };
            let is_explanation = || {
                graph.node(entry.record).and_then(|node| node.detail).as_deref()
                    == Some(Assertion::EXPLANATION)
            };
            let is_description = match (edge.role, entry.kind) {
                (Role::About, Kind::Assertion) if is_explanation() => self.explanation == Some(entry.seq),
                // Only the newest row table, and its erasure. `select` adds the erasures that explain a missing text.
                (Role::About, Kind::Assertion) if described.kind == Kind::View => {
                    let texts = ledger.record_of(&entry).map(|record| record.commitments());
                    !texts.is_ok_and(|texts| texts.iter().any(|text| ledger.replaced_pages().contains(text)))
                }
                (Role::About, Kind::Erasure) if described.kind == Kind::View => ledger
                    .erasures_of_view(&described.record)
                    .last()
                    .is_some_and(|(id, _)| *id == entry.record),
                (Role::About, Kind::Assertion | Kind::Erasure | Kind::Link | Kind::RunEvent) => true,
                (Role::Used, Kind::Evaluation | Kind::Promotion) => described.kind == Kind::Model,
                _ => false,
            };
            if is_description {
                let named = graph.edges(edge.target, Direction::Up, at);
                found.extend(named.filter_map(|named| ledger.entry(&named.target)).map(|named| named.seq));
                found.push(entry.seq);
            }
        }
        found
    }

    /// For a view, the accepted gaps that are recorded about its later versions, and these versions. A source feeds all versions, but its
    /// gap names only one. Stops at a version that is among the `ancestors`, since that is asked itself.
    fn later_gaps(&self, seq: u64, ancestors: &BTreeSet<u64>) -> Vec<u64> {
        let meta = self.app.node().meta().read();
        let (ledger, size) = (meta.ledger(), self.signed.checkpoint.size);
        let graph = ledger.graph();
        let next_version = |view: &Entry| {
            let mut users = graph.relations(view.record, Direction::Down, size);
            let next = users.find(|user| user.role == Role::WasRevisionOf && !user.is_learned)?;
            ledger.entry(&next.far).filter(|next| !ancestors.contains(&next.seq))
        };
        let is_gap = |entry: &Entry| {
            let predicate = graph.node(entry.record).and_then(|node| node.detail);
            entry.seq < size && predicate.as_deref() == Some(Assertion::SOURCE_GAP)
        };
        let first = ledger.entry_at(seq).filter(|entry| entry.kind == Kind::View);
        let mut found = Vec::new();
        for version in std::iter::successors(first, next_version).skip(1) {
            let gaps = graph.assertions_about(&version.record).filter(is_gap);
            found.extend(gaps.flat_map(|gap| [version.seq, gap.seq]));
        }
        found
    }

    /// The features that the owners of shared views keep from the caller, each with its project.
    fn private_features(&self) -> BTreeSet<(Name, String)> {
        let (app, mut private) = (&self.app, BTreeSet::new());
        let Some(consumer) = app.records().node(self.subject.record).and_then(|node| node.project) else {
            return private;
        };
        let (catalog, owners) = (app.catalog(), app.owners_read_by(&consumer));
        let services = catalog.every_service().filter(|service| service.project == consumer);
        // The consumer still knows these names after a share has ended.
        let mut known: BTreeSet<&Name> =
            services.flat_map(|service| &service.features).map(|one| &one.feature).collect();
        let views: Vec<_> = catalog
            .every_view()
            .filter(|view| owners.contains(&view.project) && !app.may_use(&view.project))
            .collect();
        for view in views.iter().copied() {
            known.extend(catalog.shared_features(view, &consumer).into_iter().map(|feature| &feature.name));
        }
        for view in views {
            for feature in view.features.iter().filter(|feature| !known.contains(&feature.name)) {
                let names = [feature.name.as_str()].into_iter().chain(view.source_of(&feature.name));
                private.extend(names.map(|name| (view.project.clone(), name.to_owned())));
            }
        }
        private
    }

    /// Reads the records with their texts.
    fn items(&self, selected: &BTreeSet<u64>, report: &mut Report<'_>) -> Result<Vec<Item>> {
        let (mut items, mut known, mut bytes) = (Vec::with_capacity(selected.len()), BTreeSet::new(), 0);
        let private = self.private_features();
        for seq in selected {
            let (entry, record) = self.record(*seq)?;
            check_reading(&record, &private)?;
            let definition = self.app.node().meta().read().definition(&record);
            // The proofs hold without what the caller may not read.
            let is_readable = record.project().is_none_or(|project| self.app.may_use(project));
            let definition = definition.filter(|_| is_readable);
            let texts = match is_readable && !self.without_texts {
                true => self.texts(entry.record, &record, &mut known)?,
                false => Vec::new(),
            };
            let item = Item { entry: entry.encode(), record: record.encode(), texts, definition };
            bytes += item.record.len() + item.texts.iter().map(|text| text.text().len()).sum::<usize>();
            if bytes > limits::EVIDENCE_BYTES {
                return Err(Error::Busy(format!(
                    "the records and their texts take more than {} MiB, which is the most that one archive can have",
                    limits::EVIDENCE_BYTES >> 20
                )));
            }
            items.push(item);
            if items.len().is_multiple_of(RECORDS_PER_REPORT) || items.len() == selected.len() {
                report(step("reading records", Unit::Entries, items.len(), Some(selected.len())))?;
            }
        }
        Ok(items)
    }

    /// The texts that a record is the first one to commit to. Erased ones are left out, and hashes that may cover erased rows.
    fn texts(&self, id: Hash, record: &Record, known: &mut BTreeSet<Commitment>) -> Result<Vec<SealedText>> {
        if let Record::Assertion(page) = record
            && page.predicate.as_str() == ROW_TABLE
            && !(self.subject.kind == Kind::Dataset
                && self.app.node().meta().read().needs_row_table_page(self.subject.record, page))
        {
            known.extend(page.value);
        }
        let (about, hashes) = match record {
            Record::Assertion(assertion) if assertion.is_hash_of_rows() => (assertion.about, assertion.value),
            _ => (id, record.hashes()),
        };
        known.extend(hashes.filter(|_| self.lacks_hashes(about)));
        let new = record.commitments().into_iter().filter(|commitment| known.insert(*commitment));
        let texts =
            new.map(|commitment| self.app.node().texts().sealed_text(commitment).map_err(Error::from));
        texts.filter_map(Result::transpose).collect()
    }

    /// Whether the hashes of a record are left out. An auditor gets the evidence of a model together with a certificate, so no evidence
    /// but its own has the hash of a file whose load has lost rows. No erasure searches a removed version of a view, so after one, the
    /// same holds for the loads, seals and files of such a version.
    fn lacks_hashes(&self, id: Hash) -> bool {
        if let Some(only) = &self.with_hashes {
            return !only.contains(&id);
        }
        if !self.app.protects_records() || id == self.subject.record {
            return false;
        }
        let has_erased = self.app.node().rows().read().erasures().begun() > 0;
        let meta = self.app.node().meta().read();
        let (ledger, graph) = (meta.ledger(), meta.ledger().graph());
        let kind_of = |record: Hash| ledger.entry(&record).map(|entry| entry.kind);
        let is_unsearched = |rows: Hash| {
            has_erased
                && graph.edges(rows, Direction::Up, At::Newest).any(|edge| {
                    kind_of(edge.target) == Some(Kind::View) && ledger.removed_at(&edge.target).is_some()
                })
        };
        match kind_of(id) {
            Some(Kind::Source) => {}
            Some(Kind::Load | Kind::Seal) => return is_unsearched(id),
            _ => return false,
        }
        // Each load of a file has a source of its own.
        let file = graph.node(id).and_then(|node| node.file);
        let others = file.map(|file| graph.sources_of_file(&NodeRef::Id(file))).unwrap_or_default();
        others.iter().map(|source| source.id).chain([id]).any(|source| {
            let mut edges = graph.edges(source, Direction::Down, At::Newest);
            edges.any(|edge| {
                edge.role == Role::WasDerivedFrom
                    && (meta.has_erased_rows(&edge.target) || is_unsearched(edge.target))
            })
        })
    }

    /// The graph in the formats of others, one file for each page of the walk. It also has links, which ids do not commit to, so it can be
    /// larger than the evidence. If it does not fit into an archive, the last files say that there is more.
    fn graphs(&self, report: &mut Report<'_>) -> Result<Vec<File>> {
        let note = |id: Hash| if self.without_texts { None } else { lineage::note(&self.app, id) };
        let checkpoint = &self.signed.checkpoint;
        let context = RenderContext { note: &note, root: Some(checkpoint.root), ..RenderContext::nothing() };
        let run_details = |run: Hash| lineage::run_details(&self.app, run, checkpoint.size);
        let pages = self.walk(WalkOptions { agents: true, ..WalkOptions::default() })?;
        let (mut files, mut bytes, mut nodes) = (Vec::new(), 0, 0);
        for (number, page) in (1..).zip(pages) {
            let mut page = page?;
            for found in &mut page.nodes {
                found.node.file = found.node.file.filter(|_| !self.lacks_hashes(found.node.id));
            }
            nodes += page.nodes.len();
            report(step("exporting the graph", Unit::Entries, nodes, None))?;
            let part = if number == 1 { String::new() } else { format!("-{number}") };
            for (format, document) in [
                ("prov", render::prov_json(&page, context)),
                ("openlineage", render::openlineage(&lineage::as_reported(&page), context, &run_details)),
                ("cyclonedx", render::cyclonedx(&page, context)),
            ] {
                let content = format!("{document:#}\n").into_bytes();
                bytes += content.len();
                files.push(File { name: format!("{format}{part}.json"), content });
            }
            if bytes > limits::EVIDENCE_BYTES {
                break;
            }
        }
        Ok(files)
    }
}

/// Refuses the record of a file that says how a private feature was read. A proof needs all bytes of the record.
fn check_reading(record: &Record, private: &BTreeSet<(Name, String)>) -> Result<()> {
    let Record::Source(source) = record else { return Ok(()) };
    let mut columns = source.read_as.iter().flatten().flat_map(|(subject, value)| {
        let of_path = value.split(", ").filter(move |_| subject == "columns from the path");
        subject.split('`').nth(1).into_iter().chain(of_path)
    });
    match columns.any(|column| private.contains(&(source.project.clone(), column.to_owned()))) {
        true => Err(Error::Forbidden(format!(
            "this evidence needs the role `read` in project `{}`, because the record of a file names a feature that is not shared",
            source.project
        ).into())),
        false => Ok(()),
    }
}

/// The progress of a phase.
fn step(phase: &str, unit: Unit, done: usize, total: Option<usize>) -> Progress {
    Progress {
        phase: phase.to_owned(),
        done: done as u64,
        total: total.map(|total| total as u64),
        unit: unit.into(),
        ..Progress::default()
    }
}
