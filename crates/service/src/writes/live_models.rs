//! The live models that read the rows of a load.
//!
//! A version of a model is live while it has an alias. The impact analysis finds those that depend on the view. It starts at all versions
//! of the view, so models that only read versions without these rows are left out here.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::Kind;
use lineate_node::{
    api::LoadWithOptions,
    impact::{self, Impact, Origin},
};
use lineate_proto::v1::LiveModel;
use lineate_state::meta::{DatasetState, Meta, ModelState};
use lineate_types::{
    Action, CountsFrom, ErrorCode, Hash, HistoryId, Name, Notice, NoticeCode, Phrase, Problem, VersionedName,
    ViewDefinition, phrase,
};
use lineate_watch::models::{training_sets, views_of};

use crate::{App, blocking, lineage};

/// The most models in a reply, and in a warning.
const LISTED: usize = 100;
const NAMED: usize = 3;

/// Who reads the rows of a load.
#[derive(Default)]
pub(super) struct Readers {
    pub(super) models: Vec<LiveModel>,
    /// Includes `incomplete`.
    pub(super) warnings: Vec<Phrase>,
    /// Says that models may be missing, and why.
    pub(super) incomplete: Option<String>,
}

/// Which rows a load has.
#[derive(Clone, Copy)]
pub(super) struct Written {
    /// Rows in the view.
    own: bool,
    /// Rows that a rule holds. A query can read them.
    held: bool,
}

impl Written {
    pub(super) fn of(rows: u64, notices: &[Notice]) -> Self {
        Self { own: rows > 0, held: notices.iter().any(|notice| notice.code == NoticeCode::RowsHeld) }
    }
}

/// Where the rows of a load go.
struct Target {
    named: ViewDefinition,
    histories: BTreeSet<HistoryId>,
    /// Whether all versions of the view get the rows.
    is_whole_view: bool,
    may_be_trial: bool,
}

/// The readers of the rows that are written to a view. Never fails, because the rows may be committed already.
pub(super) async fn of_view(
    app: &App,
    project: Option<Name>,
    view: VersionedName,
    written: Written,
) -> Readers {
    if !written.own && !written.held {
        return Readers::default();
    }
    let app = app.clone();
    let found = blocking(move || Ok(find(&app, project.as_ref(), &view, written))).await;
    found.ok().flatten().unwrap_or_default()
}

/// The refusal of a request to replace all loads of a view, if a live model reads the view and nothing says `counts_from`.
///
/// Such a load starts the history afresh, which suits a notebook. But a nightly job that does so would give earlier labels the rows that
/// their lookups lacked.
pub(super) async fn question_about_new_history(app: &App, request: &LoadWithOptions) -> Option<Problem> {
    let is_open = request.counts_from.is_none() && {
        let meta = app.node().meta().read();
        let catalog = meta.catalog();
        let view = catalog.view(&catalog.project(request.project.as_ref()).ok()?, &request.view).ok()?;
        view.can_be_live() && catalog.counts_from_of(view).is_none()
    };
    if !is_open {
        return None;
    }
    let written = Written { own: true, held: false };
    let readers = of_view(app, request.project.clone(), request.view.clone(), written).await;
    let reader = match readers.models.first() {
        Some(live) => format!("the live model {} reads", live.model),
        None => readers.incomplete.map(|_| "a live model may read".to_owned())?,
    };
    let name = &request.view.name;
    let why = phrase!(
        "nothing was replaced, because {reader} `{name}`. If the rows are a new history that earlier labels are to find, add \
         {own_time}. If no label from before now is to find them, add {arrival}. To keep what earlier labels get, load the rows \
         without {replace}";
        own_time = Action::counts_from(CountsFrom::OwnTime),
        arrival = Action::counts_from(CountsFrom::Arrival),
        replace = Action::option_replace()
    );
    Some(Problem::invalid(why).with_code(ErrorCode::NeedsCountsFrom))
}

fn find(app: &App, project: Option<&Name>, wanted: &VersionedName, written: Written) -> Option<Readers> {
    let shared = app.node().meta();
    let live: Vec<ModelState> =
        shared.read().models().filter(|model| !model.aliases.is_empty()).cloned().collect();
    if live.is_empty() {
        return None;
    }
    let target = Target::of(&shared.read(), project, wanted)?;
    let named = &target.named;
    // With one model at a time, so that commands do not wait for the lock.
    let trained: Vec<_> = live.iter().map(|model| training_sets(&shared.read(), model)).collect();
    let joined = target.joined(&shared.read(), &trained);
    // The walk is only made for models that their training sets do not settle.
    let impact = match joined.iter().any(|(views, _)| views.is_empty()) {
        true => impact::downstream(shared, Origin::View { view: named, feature: None }),
        false => Impact::default(),
    };
    let reached: BTreeSet<Hash> = impact.of_kind(Kind::Model).iter().map(|one| one.node.id).collect();
    let held: Vec<ViewDefinition> =
        shared.read().catalog().held_versions(named).into_iter().cloned().collect();
    let of_held = held
        .last()
        .filter(|_| written.held)
        .map(|view| impact::downstream(shared, Origin::View { view, feature: None }));
    let reader = app.for_reading().ok()?;
    let (mut readers, mut of_others, mut is_hidden) = (Readers::default(), Vec::new(), false);
    for (model, (mut views, versions)) in live.iter().zip(joined) {
        let is_readable = reader.may_use(&model.draft.project);
        if is_hidden && !is_readable {
            continue;
        }
        if !written.own {
            views.clear();
        } else if views.is_empty() && reached.contains(&model.record) && target.is_behind(app, model) {
            views.insert(named.to_string());
        }
        // The walk down also reaches the readers of the view, which only get these rows if they are released.
        if let Some((newest, impact)) = held.last().zip(of_held.as_ref())
            && views.is_empty()
            && impact.may_affect(&model.record)
            && depends_on(app, model, &held.iter().map(|view| view.history).collect())
        {
            views.insert(newest.to_string());
        }
        if views.is_empty() {
            continue;
        }
        if !is_readable {
            is_hidden = true;
            continue;
        }
        let title = format!("{}/{}@v{}", model.draft.project, model.draft.name, model.version);
        let aliases: Vec<String> = model.aliases.iter().map(ToString::to_string).collect();
        let is_of_other = target.may_be_trial && !versions.contains(&named.version);
        if let Some(version) = versions.last().filter(|_| is_of_other) {
            of_others.push(format!("{title} ({}) reads {}@v{version}", aliases.join(", "), named.name));
        }
        readers.models.push(LiveModel { model: title, aliases, views: views.into_iter().collect() });
    }
    let found = readers.models.len();
    let mut gaps = Vec::from_iter(
        impact.incomplete().or(of_held.and_then(|held| held.incomplete())).map(|doubt| doubt.to_string()),
    );
    gaps.extend((found > LISTED).then(|| format!("only the first {LISTED} of {found} are listed")));
    gaps.extend(is_hidden.then(|| lineage::HIDDEN.to_owned()));
    readers.models.truncate(LISTED);
    readers.incomplete =
        (!gaps.is_empty()).then(|| format!("the list of live models is not complete: {}", gaps.join("; ")));
    readers.warnings.extend(
        shared_rows(named, &of_others).into_iter().chain(readers.incomplete.as_ref().map(Phrase::from)),
    );
    Some(readers)
}

impl Target {
    fn of(meta: &Meta, project: Option<&Name>, wanted: &VersionedName) -> Option<Self> {
        let catalog = meta.catalog();
        let receivers = catalog.receivers(&catalog.project(project).ok()?, wanted).ok()?;
        let named = receivers.first()?.view;
        let histories: BTreeSet<HistoryId> = receivers.iter().map(|receiver| receiver.view.history).collect();
        let versions = catalog.view_versions(&named.project, &named.name);
        let is_whole_view = versions.iter().all(|version| histories.contains(&version.history));
        // Daily loads go to the newest version without naming it, and are only told once.
        let mut loads = meta.loads_of(named.history).rev().filter(|(_, load)| load.view == named.id);
        let may_be_trial = wanted.version.is_some() || loads.nth(1).is_none();
        Some(Self { named: named.clone(), histories, is_whole_view, may_be_trial })
    }

    /// For the training sets of each model: their views that get the rows or are computed from them, and the versions of the target that
    /// these read.
    fn joined(&self, meta: &Meta, trained: &[BTreeSet<Hash>]) -> Vec<(BTreeSet<String>, BTreeSet<u32>)> {
        let datasets: BTreeMap<Hash, &DatasetState> =
            meta.datasets().map(|dataset| (dataset.record, dataset)).collect();
        let mut joined = Vec::new();
        for records in trained {
            let (mut views, mut versions) = (BTreeSet::new(), BTreeSet::new());
            let sets = records.iter().filter_map(|id| datasets.get(id));
            for view in sets.flat_map(|dataset| views_of(meta, dataset)) {
                let inputs = meta.catalog().with_inputs(view).into_iter();
                for input in inputs.filter(|input| self.histories.contains(&input.history)) {
                    views.insert(view.to_string());
                    versions.insert(input.version);
                }
            }
            joined.push((views, versions));
        }
        joined
    }

    /// Whether a model that depends on the view may depend on a version that gets the rows.
    fn is_behind(&self, app: &App, model: &ModelState) -> bool {
        self.is_whole_view || depends_on(app, model, &self.histories)
    }
}

/// Whether the lineage of a model may have one of some histories.
fn depends_on(app: &App, model: &ModelState, histories: &BTreeSet<HistoryId>) -> bool {
    let inputs = impact::upstream(app.node().meta(), model.record);
    let meta = app.node().meta().read();
    let mut views = inputs.views().keys().filter_map(|id| meta.catalog().view_by_id(*id));
    inputs.incomplete().is_some() || views.any(|view| histories.contains(&view.history))
}

/// Warns that naming a version does not keep its rows from the models that read other ones.
fn shared_rows(view: &ViewDefinition, readers: &[String]) -> Option<Phrase> {
    let mut named = readers.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
    if readers.len() > NAMED {
        named.push_str(&format!(", and {} more", readers.len() - NAMED));
    }
    let name = &view.name;
    (!readers.is_empty()).then(|| {
        phrase!(
            "{view} shares its rows with other versions, so live models get this load, too: {named}. To keep a trial apart, define \
             it as another view, such as `{name}_trial`, and copy the rows with {fill_from}";
            fill_from = Action::fill_from(format!("{name}_trial"), name)
        )
    })
}
