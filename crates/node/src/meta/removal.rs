//! Removes training sets, models, services, views, aliases, entities and empty projects.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use lineate_ledger::{
    Graph,
    graph::{At, Direction},
    record::{Kind, Role},
};
use lineate_replica::Replica;
use lineate_state::{
    Error as StateError, Refusal,
    command::{Command, Remove, RemoveEntity, Reply},
    meta::{DatasetState, Meta, ModelState},
    rows::History,
};
use lineate_types::{
    Action, ErrorKind, HasKind, Hash, HistoryId, Name, NodeKind, NodeRef, Phrase, Problem, Requester, phrase,
};
use tokio::time::timeout;

use crate::{
    Error, Result,
    api::{OnProgress, Progress},
};

/// How often a removal is planned before giving up, if rows or definitions are added in the meantime.
const ATTEMPTS: usize = 8;
/// The time between two progress reports while files are deleted.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// What to remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removable {
    /// A version of a training set, model, service or view. Without a version, all versions. An alias of a model means only the alias.
    Node(NodeRef),
    /// An entity that no view uses.
    Entity {
        /// Its project.
        project: Name,
        /// Its name.
        name: Name,
    },
    /// An empty project.
    Project(Name),
    /// Only the rows of a training set. Without a version, those of all versions that have rows in the store.
    RowsOf(NodeRef),
}

/// The versions, the alias, the entity or the project that were removed, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemovedNodes {
    /// The titles of the versions, oldest first, or that of the alias, entity or project.
    pub titles: Vec<String>,
    /// The record of the removal, or the last of several records. `None` if nothing was removed.
    pub record: Option<Hash>,
}

/// Whether a removal includes what uses the named things.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'a> {
    Named,
    /// If `confirmed` has titles, no others are removed.
    WithUsers {
        confirmed: &'a [String],
    },
}

/// The effects of a removal.
struct Plan {
    project: Name,
    /// The entity, if only that is removed.
    entity: Option<Name>,
    records: BTreeSet<Hash>,
    titles: Vec<String>,
    /// The histories that no view version reads afterwards, with the manifest numbers for their next segments.
    histories: BTreeMap<HistoryId, u64>,
    /// Blobs that become garbage, unless something else refers to them.
    blobs: Vec<Hash>,
    /// The title of the entity or project that a second command removes, once this one has emptied it.
    emptied: Option<String>,
    /// Whether the records are training sets that only lose their rows.
    rows_only: bool,
}

/// Returns what [`remove`] would remove.
///
/// # Errors
/// It does not exist, or something uses it. The error says what.
pub(crate) fn removable(replica: &Replica, wanted: &Removable, scope: Scope<'_>) -> Result<RemovedNodes> {
    let plan = Plan::of(replica, wanted, scope)?;
    plan.check(replica).map_err(|error| with_advice(replica, wanted, scope, error))?;
    Ok(RemovedNodes { titles: plan.all_titles(), record: None })
}

/// Checks that a plan has no other titles than an earlier one that was confirmed, if there was one.
pub(super) fn check_confirmed(titles: &[String], confirmed: &[String], done: &str) -> Result<()> {
    let confirmed: BTreeSet<&String> = confirmed.iter().collect();
    match titles.iter().find(|title| !confirmed.is_empty() && !confirmed.contains(title)) {
        Some(title) => Err(Error::State(StateError::Conflict(format!(
            "nothing was {done}: {title} would be, too, and was not in the confirmed plan; run this again"
        )))),
        None => Ok(()),
    }
}

/// Adds a way out to a refusal, if it would work.
fn with_advice(replica: &Replica, wanted: &Removable, scope: Scope<'_>, error: Error) -> Error {
    if error.kind() != ErrorKind::Conflict
        || matches!(&error, Error::Refused(refusal) if refusal.is_outdated())
    {
        return error;
    }
    let passes = |scope| Plan::of(replica, wanted, scope).and_then(|plan| plan.check(replica)).is_ok();
    if matches!(scope, Scope::WithUsers { .. }) || passes(Scope::Named) {
        return error;
    }
    let mut advice = Phrase::default();
    if passes(Scope::WithUsers { confirmed: &[] }) {
        advice.push(phrase!("; {option} removes them, too"; option = Action::option_cascade()));
    }
    if let Removable::Node(node @ NodeRef::Named { kind: NodeKind::Service, .. }) = wanted
        && super::retirement::retirable(replica, node).is_ok()
    {
        advice.push(phrase!(
            "; {retire} stops the service, and keeps its training sets and models";
            retire = Action::retire(node)
        ));
    }
    if let Removable::Node(node) = wanted
        && Plan::of(replica, &Removable::RowsOf(node.clone()), Scope::Named)
            .is_ok_and(|plan| plan.check(replica).is_ok())
    {
        advice.push(phrase!(
            "; {option} removes its rows, and keeps its record and its models";
            option = Action::option_rows_only()
        ));
    }
    if advice.is_empty() {
        return error;
    }
    Problem::new(ErrorKind::Conflict, Phrase::join([error.phrase(), advice], "")).into()
}

/// Removes versions, an alias, an entity or a project, and records the removal with its reason. The ledger keeps their records, and their
/// files become garbage. The caller must prevent compaction, because its new segments would not be in the list of garbage.
///
/// # Errors
/// It does not exist, or something uses it. The error says what. Nothing is removed then.
pub(crate) async fn remove(
    replica: &Replica,
    requester: &Requester,
    wanted: &Removable,
    scope: Scope<'_>,
    reason: &str,
    progress: &OnProgress,
) -> Result<RemovedNodes> {
    let is_removal = |reply: &Reply| matches!(reply, Reply::Recorded { .. });
    let mut titles = Vec::new();
    let mut reply = replica.answer_if_repeated(requester, is_removal).await?.map(|earlier| earlier.reply);
    let mut step = scope;
    // At most two rounds: the second one is for what is named alone.
    let record = loop {
        let (reply, is_last) = match reply.take() {
            Some(earlier) => (earlier, true),
            None => {
                let proposed = propose(replica, requester, wanted, step, reason, progress).await;
                proposed.map_err(|error| with_advice(replica, wanted, scope, error))?
            }
        };
        let Reply::Recorded { record } = reply else {
            return Err(Error::Internal(format!("unexpected reply {reply:?}")));
        };
        titles.extend(match wanted {
            Removable::Entity { project, name } if is_last => vec![title_of_entity(project, name)],
            _ => removed_with(&replica.meta(), &record),
        });
        if is_last {
            break record;
        }
        step = Scope::Named;
    };
    Ok(RemovedNodes { titles, record: Some(record) })
}

/// Plans and proposes a removal, again if the plan is outdated. Also returns whether that was all, or has only emptied an entity or project.
async fn propose(
    replica: &Replica,
    requester: &Requester,
    wanted: &Removable,
    scope: Scope<'_>,
    reason: &str,
    progress: &OnProgress,
) -> Result<(Reply, bool)> {
    let mut attempt = 1;
    loop {
        let plan = Plan::of(replica, wanted, scope)?;
        if let Scope::WithUsers { confirmed } = scope {
            check_confirmed(&plan.all_titles(), confirmed, "removed")?;
        }
        let Plan { project, entity, records, titles, histories, blobs, emptied, rows_only } = plan;
        // The position is that of the last command. A retry before it finds nothing more to empty.
        let position = requester.position.filter(|_| emptied.is_none());
        let reason = match entity {
            // No record names it.
            Some(_) => format!("{} {reason}", titles.concat()).trim_end().to_owned(),
            None => reason.to_owned(),
        };
        let texts = replica.commands.store_texts(&requester.principal, &[reason.as_bytes()]).await?;
        let [note] = *texts.commitments() else {
            return Err(Error::Internal("a text has no commitment".into()));
        };
        let (report, total) = (progress.clone(), blobs.len());
        let marked = blobs.clone().into_iter().enumerate().map(move |(done, blob)| {
            report(file_progress("marking files", done, total));
            blob
        });
        let retiring = replica.blobs.retire(marked).await?;
        progress(Progress { phase: "recording", ..Progress::default() });
        let command = match entity {
            Some(entity) => Command::RemoveEntity(RemoveEntity { project, entity, note }),
            None => Command::Remove(Remove {
                project,
                records,
                note,
                histories,
                rows_only: rows_only.then_some(true),
            }),
        };
        let removed = replica.commands.propose_with_texts(texts, position, command).await;
        retiring.release(&removed);
        match removed {
            Err(Error::Refused(Refusal::SegmentsReplaced { .. } | Refusal::CatalogChanged))
                if attempt < ATTEMPTS =>
            {
                attempt += 1;
            }
            Err(error) => return Err(error),
            Ok(answered) => {
                if let Err(error) = delete_files(replica, &blobs, progress).await {
                    tracing::warn!(%error, "failed to delete the files of removed versions, will retry");
                }
                return Ok((answered.reply, emptied.is_none()));
            }
        }
    }
}

/// Removes garbage, and reports how many of `blobs` are gone. It polls, because the background task may be the one that deletes them.
async fn delete_files(replica: &Replica, blobs: &[Hash], progress: &OnProgress) -> Result<()> {
    let mut deleting = pin!(replica.remove_garbage());
    loop {
        let done = blobs.len() - replica.blobs.count_waiting(blobs);
        progress(file_progress("deleting files", done, blobs.len()));
        if let Ok(deleted) = timeout(REPORT_PAUSE, &mut deleting).await {
            return deleted;
        }
    }
}

/// A removal reads no rows, so it counts files.
fn file_progress(phase: &'static str, done: usize, total: usize) -> Progress {
    Progress { phase, done: done as u64, total: Some(total as u64), unit: "files", rows: 0 }
}

impl Plan {
    fn of(replica: &Replica, wanted: &Removable, scope: Scope<'_>) -> Result<Self> {
        let meta = replica.meta();
        let rows_only = matches!(wanted, Removable::RowsOf(_));
        let with_users = !rows_only && matches!(scope, Scope::WithUsers { .. });
        let contents = |project: &Name, entity: Option<&Name>| match with_users {
            true => meta.contents(project, entity),
            false => Ok(BTreeSet::new()),
        };
        let (project, entity, mut records, emptied) = match wanted {
            Removable::Project(project) => {
                (project.clone(), None, contents(project, None)?, Some(format!("project:{project}")))
            }
            Removable::Entity { project, name } => {
                let title = title_of_entity(project, name);
                (project.clone(), Some(name.clone()), contents(project, Some(name))?, Some(title))
            }
            Removable::RowsOf(node) => {
                let (project, named) = named_records(&meta, node)?;
                let stored =
                    meta.datasets().filter(|set| set.rows_removed.is_none() && named.contains(&set.record));
                let stored: BTreeSet<Hash> = stored.map(|set| set.record).collect();
                // If no version has rows, the check says why.
                (project, None, if stored.is_empty() { named } else { stored }, None)
            }
            Removable::Node(node) => {
                let (project, records) = named_records(&meta, node)?;
                (project, None, records, None)
            }
        };
        if records.is_empty() {
            let (titles, histories) = (emptied.into_iter().collect(), BTreeMap::new());
            return Ok(Self {
                project,
                entity,
                records,
                titles,
                histories,
                blobs: Vec::new(),
                emptied: None,
                rows_only,
            });
        }
        if with_users {
            records = meta.with_users(&project, &records);
        }
        let titled = |id: &Hash| Some((meta.ledger().entry(id)?.seq, title(&meta, &project, id)?));
        let titles = records.iter().filter_map(titled).collect::<BTreeMap<_, _>>().into_values().collect();
        let unread = meta.unread_without(&records);
        let mut blobs = files(&meta, &records);
        drop(meta);
        let rows = replica.rows();
        let mut histories = BTreeMap::new();
        for id in unread {
            let history = rows.history(id);
            histories.insert(id, history.map_or(0, History::next_sealed));
            let segments = history.into_iter().flat_map(|history| history.sealed.values());
            blobs.extend(segments.flat_map(|sealed| [sealed.segment.segment, sealed.segment.key_index]));
        }
        Ok(Self { project, entity: None, records, titles, histories, blobs, emptied, rows_only })
    }

    /// Checks that nothing else uses what is removed.
    fn check(&self, replica: &Replica) -> Result<()> {
        Ok(match &self.entity {
            Some(entity) => replica.meta().check_entity_removable(&self.project, entity),
            None if self.rows_only => replica.meta().check_rows_removable(&self.records),
            None => replica.meta().check_removable(&self.project, &self.records),
        }?)
    }

    fn all_titles(&self) -> Vec<String> {
        self.titles.iter().chain(&self.emptied).cloned().collect()
    }
}

/// Returns the project of a node, and the records that it stands for. There is at least one.
fn named_records(meta: &Meta, node: &NodeRef) -> Result<(Name, BTreeSet<Hash>)> {
    let newest = meta.resolve(node)?;
    let ledger = meta.ledger();
    let project = ledger.project_of(&newest.id);
    let project = project.ok_or_else(|| Error::Invalid(format!("{} cannot be removed", newest.title())))?;
    let mut nodes = vec![newest.clone()];
    if let (NodeRef::Alias { alias, .. }, Some(model)) = (node, &newest.name) {
        // The record of its last promotion stands for the alias.
        let promotion = meta.last_promotion(&project, model, alias);
        nodes = promotion.and_then(|id| ledger.graph().node(id)).into_iter().collect();
    }
    if let NodeRef::Named { kind, name, .. } = node
        && name.version.is_none()
        && matches!(kind, NodeKind::Dataset | NodeKind::Model | NodeKind::Service | NodeKind::View)
    {
        let version = |version| {
            let name = lineate_types::VersionedName { name: name.name.clone(), version: Some(version) };
            meta.resolve(&NodeRef::Named { kind: *kind, project: Some(project.clone()), name }).ok()
        };
        nodes = (1..=newest.version.unwrap_or(0)).filter_map(version).collect();
        // Some versions may have been removed before.
        nodes.retain(|node| ledger.removed_at(&node.id).is_none());
    }
    if nodes.is_empty() {
        return Err(Error::NotFound(format!("{} was removed already", newest.title())));
    }
    Ok((project, nodes.iter().map(|node| node.id).collect()))
}

fn title_of_entity(project: &Name, name: &Name) -> String {
    format!("entity:{project}/{name}")
}

/// Returns the title of something that was or would be removed from a project.
fn title(meta: &Meta, project: &Name, record: &Hash) -> Option<String> {
    let graph = meta.ledger().graph();
    let node = graph.node(*record)?;
    Some(match node.kind {
        // The removal of a project is about it.
        Some(Kind::Genesis) => format!("project:{project}"),
        Some(Kind::Promotion) => {
            let model = graph.node(input(graph, *record, Role::Used)?)?;
            format!("model:{project}/{}@{}", model.name?, node.name?)
        }
        _ => node.title(),
    })
}

/// Returns the first input of a record with this role.
fn input(graph: &Graph, record: Hash, role: Role) -> Option<Hash> {
    let mut inputs = graph.edges(record, Direction::Up, At::Newest);
    inputs.find(|edge| edge.role == role).map(|edge| edge.target)
}

/// Returns the titles of what a removal or retirement was about, oldest first. `last` is its last record.
pub(super) fn removed_with(meta: &Meta, last: &Hash) -> Vec<String> {
    let ledger = meta.ledger();
    let Some(last) = ledger.entry(last) else { return Vec::new() };
    // No other command has the same commit time.
    let entries = (0..=last.seq).rev().map_while(|seq| ledger.entry_at(seq));
    let of_removal = entries.take_while(|entry| entry.commit_time == last.commit_time);
    let titles: BTreeMap<u64, String> = of_removal
        .filter_map(|entry| {
            let project = ledger.project_of(&entry.record)?;
            let about = ledger.entry(&input(ledger.graph(), entry.record, Role::About)?)?;
            Some((about.seq, title(meta, &project, &about.record)?))
        })
        .collect();
    titles.into_values().collect()
}

/// Returns the blobs of training sets and models.
fn files(meta: &Meta, records: &BTreeSet<Hash>) -> Vec<Hash> {
    let datasets = meta.datasets().filter(|dataset| records.contains(&dataset.record));
    let models = meta.models().filter(|model| records.contains(&model.record));
    datasets.flat_map(DatasetState::files).chain(models.flat_map(ModelState::files)).collect()
}
