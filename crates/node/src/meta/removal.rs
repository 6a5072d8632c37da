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
    Refusal,
    command::{Command, Remove, RemoveEntity, Reply},
    meta::{DatasetState, Meta, ModelState},
    rows::History,
};
use lineate_types::{Hash, HistoryId, Name, NodeKind, NodeRef, Requester};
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
}

/// The versions, the alias, the entity or the project that were removed, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemovedNodes {
    /// The titles of the versions, oldest first, or that of the alias, entity or project.
    pub titles: Vec<String>,
    /// The record of the removal, or the last of several records. `None` if nothing was removed.
    pub record: Option<Hash>,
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
}

/// Returns what [`remove`] would remove.
///
/// # Errors
/// It does not exist, or something uses it. The error says what.
pub(crate) fn removable(replica: &Replica, wanted: &Removable) -> Result<RemovedNodes> {
    let Plan { project, entity, records, titles, .. } = Plan::of(replica, wanted)?;
    match &entity {
        Some(entity) => replica.meta().check_entity_removable(&project, entity)?,
        None => replica.meta().check_removable(&project, &records)?,
    }
    Ok(RemovedNodes { titles, record: None })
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
    reason: &str,
    progress: &OnProgress,
) -> Result<RemovedNodes> {
    let is_removal = |reply: &Reply| matches!(reply, Reply::Recorded { .. });
    let reply = match replica.answer_if_repeated(requester, is_removal).await? {
        Some(earlier) => earlier.reply,
        None => propose(replica, requester, wanted, reason, progress).await?,
    };
    let Reply::Recorded { record } = reply else {
        return Err(Error::Internal(format!("unexpected reply {reply:?}")));
    };
    let titles = match wanted {
        Removable::Entity { project, name } => vec![title_of_entity(project, name)],
        _ => removed_with(&replica.meta(), &record),
    };
    Ok(RemovedNodes { titles, record: Some(record) })
}

/// Plans and proposes a removal, again if the plan is outdated.
async fn propose(
    replica: &Replica,
    requester: &Requester,
    wanted: &Removable,
    reason: &str,
    progress: &OnProgress,
) -> Result<Reply> {
    let mut attempt = 1;
    loop {
        let Plan { project, entity, records, titles, histories, blobs } = Plan::of(replica, wanted)?;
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
            None => Command::Remove(Remove { project, records, note, histories }),
        };
        let removed = replica.commands.propose_with_texts(texts, requester.position, command).await;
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
                return Ok(answered.reply);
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

fn file_progress(phase: &'static str, done: usize, total: usize) -> Progress {
    Progress { phase, done: done as u64, total: Some(total as u64), unit: "files", rows: 0 }
}

impl Plan {
    fn of(replica: &Replica, wanted: &Removable) -> Result<Self> {
        let without_records = |project: &Name, entity: Option<&Name>, title: String| Self {
            project: project.clone(),
            entity: entity.cloned(),
            records: BTreeSet::new(),
            titles: vec![title],
            histories: BTreeMap::new(),
            blobs: Vec::new(),
        };
        let node = match wanted {
            Removable::Project(project) => {
                return Ok(without_records(project, None, format!("project:{project}")));
            }
            Removable::Entity { project, name } => {
                return Ok(without_records(project, Some(name), title_of_entity(project, name)));
            }
            Removable::Node(node) => node,
        };
        let meta = replica.meta();
        let newest = meta.resolve(node)?;
        let ledger = meta.ledger();
        let project = ledger.project_of(&newest.id);
        let project =
            project.ok_or_else(|| Error::Invalid(format!("{} cannot be removed", newest.title())))?;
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
        let records: BTreeSet<Hash> = nodes.iter().map(|node| node.id).collect();
        let titles = nodes.iter().filter_map(|node| title(&meta, &project, &node.id)).collect();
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
        Ok(Self { project, entity: None, records, titles, histories, blobs })
    }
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

/// Returns the titles of what a removal removed, oldest first. `last` is its last record.
fn removed_with(meta: &Meta, last: &Hash) -> Vec<String> {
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
