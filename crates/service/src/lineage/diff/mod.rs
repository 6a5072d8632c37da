//! Compares two nodes: what each was made from, and how two versions of a name differ.

mod caveats;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_ledger::{
    Commitment, Record,
    document::ArtifactManifest,
    graph::{At, Diff, Differ, Direction, Graph, Node, Walker},
    record::{Input, Kind, Role, Spine},
};
use lineate_node::{
    OpenedText,
    api::Progress,
    impact::{self, Dependencies},
};
use lineate_proto::v1::{
    DiffEvent, DiffReply, DiffRequest,
    diff_event::Event,
    diff_reply::{Changed, DataRemarks, Difference, Remark},
};
use lineate_state::{catalog::Catalog, meta::DatasetState};
use lineate_training::{LabelChanges, compare_labels};
use lineate_types::{Hash, ServiceDefinition, VersionedName, ViewDefinition, limits};

use self::caveats::Caveats;
use crate::{
    App, Result, blocking,
    lineage::{self, withdrawn::WithdrawalMarks},
    messages::{self, parse},
    reads::title_of_dataset,
    streams::{Events, work},
};

/// The most differences of one pair of versions, and the most remarks of a kind.
const NAMED: usize = 1_000;

/// The properties of a version, keyed by kind and name, such as `("parameter", "trees")` or `("code", "")`.
type Facts = BTreeMap<(&'static str, String), String>;

/// Like [`nodes`], but streams progress first.
pub fn with_progress(app: &App, request: DiffRequest) -> Events<DiffEvent> {
    let app = app.clone();
    work::stream(
        None,
        |progress| blocking(move || nodes(&app, &request, &*progress)),
        |progress| DiffEvent { event: Some(Event::Progress(progress)) },
        |report| DiffEvent { event: Some(Event::Report(report)) },
    )
}

/// Compares two nodes.
///
/// # Errors
/// One of them does not exist, or they differ in too many records.
pub fn nodes(app: &App, request: &DiffRequest, progress: &dyn Fn(Progress)) -> Result<DiffReply> {
    let own = |node: &str| app.own_node(&parse::node(node)?);
    let (left, right) = (own(&request.left)?, own(&request.right)?);
    let (mut differ, mut dependencies, checkpoint) = {
        let meta = app.node().meta().read();
        let graph: &Graph = meta.ledger().graph();
        let (left, right) = (meta.resolve(&left)?.id, meta.resolve(&right)?.id);
        let mut dependencies = [Dependencies::at(graph.size()), Dependencies::at(graph.size())];
        dependencies.iter_mut().for_each(Dependencies::begin_walk);
        (Differ::begin(graph, left, right)?, dependencies, messages::newest_checkpoint(meta.ledger()))
    };
    loop {
        if let Some(found) = differ.found() {
            let done = found as u64;
            progress(Progress { phase: "finding records", done, total: None, unit: "entries", rows: 0 });
        }
        let meta = app.node().meta().read();
        let mut advance = |side: usize, walker: &mut Walker, most: usize| {
            dependencies.get_mut(side).is_none_or(|of_side| of_side.advance(&meta, walker, most))
        };
        if differ.advance_with(meta.ledger().graph(), lineage::GRAPH_SLICE, &mut advance)? {
            break;
        }
    }
    let is_cut_off = differ.is_cut_off();
    let mut diff = differ.finish();
    pair_views(&mut diff);
    pair_nearest(app, &mut diff);
    let mut caveats = Caveats::of_reads(app, checkpoint.size, &diff);
    caveats.is_cut_off |= is_cut_off;
    caveats.compare_values(&diff);
    let data = remarks(app, checkpoint.size, &diff, caveats);
    let named = |node: &Node| lineage::message(node, lineage::note(app, node.id));
    // The differences of a run are reported with its model, so do not report them twice.
    let told: BTreeSet<Hash> = diff
        .changed
        .iter()
        .flat_map(|(left, right)| [run_of(app, left.id), run_of(app, right.id)])
        .flatten()
        .collect();
    let mut most_labels = limits::DIFF_LABELS;
    let changed = diff.changed.iter().map(|(left, right)| {
        let is_readable = may_read(app, left) && may_read(app, right);
        let is_told = told.contains(&left.id) && told.contains(&right.id);
        let mut differences = match is_readable && !is_told {
            true => {
                // Unless both have hashes, columns are compared by type alone. A caveat says so.
                let hashes =
                    column_hashes(app, left.id).zip(column_hashes(app, right.id)).unwrap_or_default();
                differences(facts(app, left.id, &hashes.0), facts(app, right.id, &hashes.1))
            }
            false => Vec::new(),
        };
        if is_readable
            && left.kind == Some(Kind::Dataset)
            && let Some(labels) = labels(app, [left.id, right.id], &mut most_labels, progress)
        {
            differences.insert(0, labels);
        }
        let left_out = differences.len().saturating_sub(NAMED) as u64;
        differences.truncate(NAMED);
        let (left, right) = (Some(named(left)), Some(named(right)));
        Changed { left, right, differences, differences_left_out: left_out }
    });
    Ok(DiffReply {
        left: Some(named(&diff.a)),
        right: Some(named(&diff.b)),
        changed: changed.collect(),
        only_left: diff.only_a.iter().map(named).collect(),
        only_right: diff.only_b.iter().map(named).collect(),
        shared: diff.shared.iter().map(named).collect(),
        checkpoint: Some(checkpoint),
        data: Some(data),
    })
}

/// Nodes of other projects are named, but this caller may not see their content.
fn may_read(app: &App, node: &Node) -> bool {
    node.project.as_ref().is_none_or(|project| app.may_use(project))
}

/// The caveats, the marks of withdrawn rows on the listed records, and why these may not be all.
fn remarks(app: &App, size: u64, diff: &Diff, caveats: Caveats<'_>) -> DataRemarks {
    let mut incomplete = Vec::from_iter(caveats.is_cut_off.then(|| {
        "the lineage is too large to follow to its end, so records are missing, and shared ones can be listed for one side"
            .to_owned()
    }));
    let marks = WithdrawalMarks::at(app, size);
    let pairs = diff.changed.iter().flat_map(|(left, right)| [left, right]);
    let listed = pairs.chain(&diff.only_a).chain(&diff.only_b).chain(&diff.shared);
    let marked = listed.filter_map(|node| marks.of(&node.id).map(|mark| (node.clone(), mark)));
    let mut first = |all: Vec<(Node, String)>, what: &str| {
        incomplete
            .extend((all.len() > NAMED).then(|| format!("only {NAMED} of {} {what} are listed", all.len())));
        let remark = |(node, text): (Node, String)| Remark {
            node: Some(lineage::message(&node, lineage::note(app, node.id))),
            text,
        };
        all.into_iter().take(NAMED).map(remark).collect()
    };
    let (caveats, withdrawals) =
        (first(caveats.into_sorted(), "caveats"), first(marked.collect(), "marks of withdrawn rows"));
    DataRemarks { caveats, withdrawals, incomplete: incomplete.join("; also, ") }
}

/// Reports two versions of a view as a change. A version descends from the one before it, so the graph reports the older one as shared.
fn pair_views(diff: &mut Diff) {
    let Diff { changed, only_a, only_b, shared, .. } = diff;
    let view =
        |node: &Node| (node.kind == Some(Kind::View)).then(|| (node.project.clone(), node.name.clone()));
    // The lists are sorted, newest first, so the newest versions are paired.
    let mut older: BTreeMap<_, Node> =
        shared.iter().rev().filter_map(|node| Some((view(node)?, node.clone()))).collect();
    let mut paired = BTreeSet::new();
    for (only, is_left) in [(only_a, true), (only_b, false)] {
        only.retain(|newer| {
            let Some(old) = view(newer).and_then(|name| older.remove(&name)) else { return true };
            paired.insert(old.id);
            changed.push(if is_left { (newer.clone(), old) } else { (old, newer.clone()) });
            false
        });
    }
    shared.retain(|node| !paired.contains(&node.id));
    changed.sort_by_key(|(left, _)| Reverse(left.seq));
}

/// Compares the versions that each side has used most directly, even if one is also an ancestor of the other side: a base model, or a training
/// set that labels were taken from, and its service.
fn pair_nearest(app: &App, diff: &mut Diff) {
    const KINDS: [Kind; 3] = [Kind::Model, Kind::Dataset, Kind::Service];
    let name = |node: &Node| (node.kind, node.project.clone(), node.name.clone());
    let nearest = |side: &Node| {
        let inputs = impact::upstream(app.node().meta(), side.id);
        let mut found: Vec<_> = KINDS.into_iter().flat_map(|kind| inputs.of_kind(kind)).collect();
        // The last one of each name remains.
        found.sort_by_key(|one| (Reverse(one.depth), one.node.seq));
        found.into_iter().map(|one| (name(&one.node), one.node.clone())).collect::<BTreeMap<_, _>>()
    };
    if !diff.shared.iter().filter_map(|node| node.kind).any(|kind| KINDS.contains(&kind)) {
        return;
    }
    let (of_left, mut of_right) = (nearest(&diff.a), nearest(&diff.b));
    for (key, left) in of_left {
        let Some(right) = of_right.remove(&key).filter(|right| right.id != left.id) else { continue };
        let is_compared = |(a, b): &(Node, Node)| match left.kind {
            Some(Kind::Service) => (a.id, b.id) == (left.id, right.id),
            _ => name(a) == key,
        };
        if diff.changed.iter().any(is_compared) {
            continue;
        }
        for nodes in [&mut diff.only_a, &mut diff.only_b, &mut diff.shared] {
            nodes.retain(|node| node.id != left.id && node.id != right.id);
        }
        diff.changed.push((left, right));
    }
    diff.changed.sort_by_key(|(left, _)| Reverse(left.seq));
}

/// The run that made a model.
fn run_of(app: &App, model: Hash) -> Option<Hash> {
    let meta = app.node().meta().read();
    match meta.ledger().record(&model).ok().flatten() {
        Some(Record::Model(model)) => meta.run_facts(model.run).ok().flatten().map(|facts| facts.run),
        _ => None,
    }
}

/// The properties in which two versions differ.
fn differences(left: Facts, mut right: Facts) -> Vec<Difference> {
    let mut differing: BTreeMap<(&str, String), (String, String)> = BTreeMap::new();
    for (about, left) in left {
        let right = right.remove(&about).unwrap_or_default();
        if left != right {
            differing.insert(about, (left, right));
        }
    }
    differing.extend(right.into_iter().map(|(about, right)| (about, (String::new(), right))));
    let difference = |((what, of), (left, right)): ((&str, String), _)| Difference {
        what: what.to_owned(),
        of,
        left,
        right,
    };
    differing.into_iter().map(difference).collect()
}

/// The properties of a record that can differ between versions. Nothing if it is damaged, which `verify` reports. Reads erasable texts from
/// disk, so it must run on a blocking thread.
fn facts(app: &App, id: Hash, column_hashes: &[Hash]) -> Facts {
    let record = app.node().meta().read().ledger().record(&id).ok().flatten();
    match record {
        Some(Record::Model(model)) => {
            let mut facts = run_facts(app, model.run);
            facts.extend(metrics(app, id));
            facts.extend(model.artifact.iter().flat_map(|artifact| files(app, artifact.manifest)));
            facts
        }
        Some(Record::Run(_)) => {
            let last = app.node().meta().read().ledger().last_of_run(&id);
            run_facts(app, last.unwrap_or(id))
        }
        Some(Record::Dataset(dataset)) => {
            let name = VersionedName { name: dataset.name, version: Some(dataset.version) };
            let state = app.node().records().dataset(&dataset.project, &name);
            state
                .map(|state| dataset_facts(app, &state, &dataset.inputs, &dataset.spine, column_hashes))
                .unwrap_or_default()
        }
        Some(Record::View(view)) => {
            let name = VersionedName { name: view.name, version: Some(view.version) };
            let catalog = app.node().catalog();
            catalog.view(&view.project, &name).map(view_facts).unwrap_or_default()
        }
        Some(Record::Service(service)) => {
            let name = VersionedName { name: service.name, version: Some(service.version) };
            let catalog = app.node().catalog();
            let of_view = |id| {
                catalog
                    .view_by_id(id)
                    .map(|view| Catalog::view_title(view, &service.project))
                    .unwrap_or_default()
            };
            let found = catalog.service(&service.project, &name);
            found.map(|service| service_facts(service, of_view)).unwrap_or_default()
        }
        Some(Record::Promotion(promotion)) => Facts::from([(about("model"), title(app, promotion.model))]),
        _ => Facts::new(),
    }
}

fn about(what: &'static str) -> (&'static str, String) {
    (what, String::new())
}

fn title(app: &App, id: Hash) -> String {
    let meta = app.node().meta().read();
    meta.ledger().graph().node(id).map_or_else(|| id.to_string(), |node| node.title())
}

/// What a run was given and measured, up to one of its events.
fn run_facts(app: &App, at: Hash) -> Facts {
    let Some(run) = app.node().meta().read().run_facts(at).ok().flatten() else { return Facts::new() };
    let shown = |text: Commitment| app.node().texts().shown_text(text);
    let mut facts = Facts::new();
    facts.extend(run.code.map(|code| (about("code"), shown(code))));
    facts.extend(run.environment.map(|environment| (about("environment"), shown(environment))));
    facts.extend(run.parameters.into_iter().map(|(name, value)| (("parameter", name), shown(value))));
    facts.extend(run.metrics.into_iter().map(|(name, value)| (("metric", name), value.to_string())));
    for Input { record, role } in run.inputs {
        facts.insert(("input", title(app, record)), role.to_string());
    }
    facts
}

/// A training set whose rows and labels are in the store, unlike those of a set in parts.
fn stored_set(app: &App, id: Hash) -> Option<DatasetState> {
    let meta = app.node().meta().read();
    meta.datasets().find(|state| state.record == id && state.has_stored_rows()).cloned()
}

/// The hash of the values of each column of a stored training set.
fn column_hashes(app: &App, id: Hash) -> Option<Vec<Hash>> {
    // The hashes that an erasure has recorded do not say what a model was trained on.
    let set = stored_set(app, id).filter(|set| set.cleared_columns.is_none())?;
    app.node().texts().open_hashes(Commitment(set.draft.hashes)).ok().flatten()
}

/// The labels that only one of two versions of a training set has. Says nothing if their columns differ. `most` is the number of labels
/// that may still be read.
fn labels(app: &App, versions: [Hash; 2], most: &mut u64, progress: &dyn Fn(Progress)) -> Option<Difference> {
    let datasets = [stored_set(app, versions[0])?, stored_set(app, versions[1])?];
    let [left, right] = datasets.each_ref().map(|dataset| &dataset.draft.spine);
    if left.physical == right.physical {
        return None;
    }
    let difference = |[left, right]: [String; 2]| Difference {
        what: "labels".to_owned(),
        of: "that the other lacks".to_owned(),
        left,
        right,
    };
    let (mut done, total) = (0, left.rows.saturating_add(right.rows));
    let Some(rest) = most.checked_sub(total) else {
        return Some(difference(["too many to count".to_owned(), "too many to count".to_owned()]));
    };
    *most = rest;
    for dataset in &datasets {
        app.note_summary(&dataset.draft.project, &title_of_dataset(dataset));
    }
    let on_read = |labels: usize| {
        done += labels as u64;
        progress(Progress { phase: "comparing labels", done, total: Some(total), unit: "rows", rows: 0 });
    };
    // If one is missing or damaged, `verify` says so.
    let LabelChanges { only_left, only_right } =
        compare_labels(app.node(), &left.physical, &right.physical, on_read).ok()??;
    Some(difference([only_left.to_string(), only_right.to_string()]))
}

/// The newest value of each metric of a model.
fn metrics(app: &App, model: Hash) -> Facts {
    let meta = app.node().meta().read();
    let later = meta.ledger().graph().edges(model, Direction::Down, At::Newest);
    let mut facts = Facts::new();
    for edge in later.filter(|edge| edge.role == Role::Used) {
        if let Some(Record::Evaluation(evaluation)) = meta.ledger().record(&edge.target).ok().flatten() {
            let metrics = evaluation.metrics.iter();
            facts.extend(metrics.map(|(name, value)| (("metric", name.clone()), value.to_string())));
        }
    }
    facts
}

/// The files of a model with the beginnings of their hashes; none if their list was erased or is damaged.
fn files(app: &App, manifest: Commitment) -> Facts {
    let Ok(OpenedText::Text(text)) = app.node().texts().open_text(manifest) else { return Facts::new() };
    let manifest = ArtifactManifest::decode(&text).map(|manifest| manifest.files).unwrap_or_default();
    manifest.into_iter().map(|file| (("file", file.path), short(&file.blake3))).collect()
}

fn short(hash: &Hash) -> String {
    format!("b3:{}", hash.short())
}

/// What a training set was made of, and the beginning of the hash of each column's values.
fn dataset_facts(
    app: &App,
    state: &DatasetState,
    inputs: &BTreeSet<Hash>,
    spine: &Spine,
    hashes: &[Hash],
) -> Facts {
    let draft = &state.draft;
    let mut path = spine.source.and_then(|labels| lineage::note(app, labels)).unwrap_or_default();
    path.extend(spine.further_sources.iter().map(|further| format!(" and {} more", further.len())));
    let labels = match &draft.parts {
        Some(parts) => format!("in parts {}", app.node().texts().text(parts.location).unwrap_or_default()),
        None if state.rows_removed.is_some() => format!("{path} (removed)"),
        None => format!("{path} {}", short(&draft.spine.physical)),
    };
    let mut facts = Facts::from([
        (about("rows"), draft.all_rows().to_string()),
        (about("service"), format!("{}@v{}", draft.service, draft.service_version)),
        (about("mode"), draft.mode.map(|mode| mode.to_string()).unwrap_or_default()),
        (about("snapshot"), app.node().time().time_of(draft.snapshot).to_string()),
        (about("labels"), labels.trim().to_owned()),
        (about("time column"), draft.spine.time_column.clone()),
    ]);
    facts.extend(draft.spine.split.iter().map(|split| (about("split"), split.rule.clone())));
    for target in spine.targets.iter().flatten() {
        let what = format!("{}.{} after {}", title(app, target.view), target.feature, target.after);
        facts.insert(("target", target.name.to_string()), what);
        facts.insert(about("complete until"), target.complete_until.to_string());
    }
    for (position, column) in draft.columns.iter().enumerate() {
        let values = hashes.get(position).map(|hash| format!(" {}", short(hash))).unwrap_or_default();
        facts.insert(("column", column.name.clone()), format!("{}{values}", column.data_type));
    }
    for input in inputs {
        // A sealed run has no name of its own.
        let is_named =
            app.node().meta().read().ledger().entry(input).is_some_and(|entry| entry.kind == Kind::Load);
        let name =
            if is_named { title(app, *input) } else { format!("{} {}", title(app, *input), short(input)) };
        facts.insert(("input", name), "read".to_owned());
    }
    facts
}

fn view_facts(view: &ViewDefinition) -> Facts {
    let mut facts = Facts::from([
        (about("entity"), view.entity.to_string()),
        (about("event time"), view.event_time.to_string()),
        (about("created time"), view.known_when().unwrap_or_default()),
        (about("ttl"), view.ttl.map(|ttl| ttl.to_string()).unwrap_or_default()),
        (about("retention"), view.retention.map(|kept| kept.to_string()).unwrap_or_default()),
        (about("identity"), view.written_identity().unwrap_or_default()),
        (about("naive times"), if view.naive_times_are_utc { "utc".to_owned() } else { String::new() }),
    ]);
    facts.extend(view.files.iter().map(|options| (about("files"), options.to_string())));
    if let Some(derived) = view.derived() {
        facts.insert(about("query"), derived.sql.lines().map(str::trim).collect::<Vec<_>>().join(" "));
        facts.extend(derived.schedule.map(|schedule| (about("refresh"), schedule.to_string())));
    }
    // The source of a derived created time is reported as the created time.
    let derived = view.created_time.as_ref().filter(|_| view.known_after().is_some());
    let written = view.as_written();
    let sources = written.sources.iter().flatten().filter(|(name, _)| Some(*name) != derived);
    facts.extend(sources.map(|(name, source)| (("source of", name.to_string()), source.clone())));
    facts.extend(view.features.iter().map(|feature| {
        let how = view.aggregate(feature.name.as_str()).map(|aggregate| format!(" = {aggregate}"));
        (("feature", feature.name.to_string()), format!("{}{}", feature.data_type, how.unwrap_or_default()))
    }));
    facts
}

fn service_facts(service: &ServiceDefinition, of_view: impl Fn(lineate_types::ViewId) -> String) -> Facts {
    let kind = |is_hidden: bool| if is_hidden { "hidden feature" } else { "feature" };
    let feature = |feature: &lineate_types::ServiceFeature| {
        let keys = feature.keys.iter().map(|key| format!("{}={key}", key.key));
        let keys = keys.collect::<Vec<_>>().join(" ");
        let pool = feature.pooling.map_or(String::new(), |pooling| format!(" pool={}", pooling.as_str()));
        let read = format!("{} {keys}{pool}", of_view(feature.view));
        ((kind(feature.is_hidden()), feature.column()), read.trim().to_owned())
    };
    let on_demand = service.on_demand_features().iter();
    let on_demand = on_demand
        .map(|feature| ((kind(feature.is_hidden()), feature.name.to_string()), feature.expression.clone()));
    let request = service.request_columns().iter();
    let request = request.map(|column| (("request", column.name.to_string()), column.data_type.to_string()));
    service.features.iter().map(feature).chain(on_demand).chain(request).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_is_named_and_what_one_side_lacks_is_empty() {
        let facts = |facts: &[(&'static str, &str, &str)]| -> Facts {
            facts.iter().map(|(what, of, value)| ((*what, (*of).to_owned()), (*value).to_owned())).collect()
        };
        let left = facts(&[("parameter", "trees", "20"), ("parameter", "old", "1"), ("code", "", "abc")]);
        let right = facts(&[("parameter", "trees", "30"), ("parameter", "new", "2"), ("code", "", "abc")]);
        let named = differences(left, right).into_iter().map(|found| {
            let Difference { what, of, left, right } = found;
            format!("{what} {of}: {left} → {right}")
        });
        assert_eq!(
            named.collect::<Vec<_>>(),
            ["parameter new:  → 2", "parameter old: 1 → ", "parameter trees: 20 → 30"]
        );
    }
}
