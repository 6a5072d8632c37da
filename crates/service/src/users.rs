//! What uses a view, a feature or a training set.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    record::{InputRole, Kind},
};
use lineate_node::impact::{self, Impact, Origin};
use lineate_types::{Hash, Name, ViewDefinition};

use crate::{App, Result, lineage, models};

/// What reads a view or a feature, directly or through views that are computed or loaded from it.
#[derive(Debug, Default)]
pub struct Users {
    /// The computed view versions, by title.
    pub views: Vec<String>,
    /// The service versions by title, and whether each is retired.
    pub services: Vec<(String, bool)>,
    /// The models whose training sets were made with these services, or whose runs read the view. Those with an alias come first.
    pub models: Vec<models::Summary>,
}

/// What is uncertain about some [`Users`].
#[derive(Debug, Default)]
pub struct Doubts {
    /// Why a user is only a possible one, by its title.
    pub of_users: BTreeMap<String, String>,
    /// Why users may be missing.
    pub incomplete: Option<String>,
}

/// The users of any version of a view, or of one of its features.
///
/// # Errors
/// The caller lacks the role in the project of the view.
pub fn of_view(app: &App, view: &ViewDefinition, feature: Option<&Name>) -> Result<Users> {
    Ok(with_doubts(app, view, feature)?.0)
}

/// Like [`of_view`], and says which users are only possible ones. Those in projects that the caller cannot read are left out, except
/// for the services that read a share of its project.
///
/// # Errors
/// Those of [`of_view`].
pub fn with_doubts(app: &App, view: &ViewDefinition, feature: Option<&Name>) -> Result<(Users, Doubts)> {
    app.check_project(&view.project)?;
    let (impact, catalog) =
        (impact::downstream(app.node().meta(), Origin::View { view, feature }), app.catalog());
    let is_other = |other: &&ViewDefinition| (&other.project, &other.name) != (&view.project, &view.name);
    let is_reached =
        |other: &&ViewDefinition| impact.views().contains_key(&other.id) && app.may_use(&other.project);
    let views = catalog.views().filter(is_other).filter(is_reached);
    let reading: BTreeSet<String> =
        impact.of_kind(Kind::Service).iter().map(|one| one.node.title()).collect();
    let readable = catalog.services().filter(|one| {
        app.may_use(&one.project)
            || catalog.foreign_views(one).iter().any(|shared| shared.project == view.project)
    });
    let services = readable.map(|one| (format!("service:{}/{one}", one.project), catalog.is_retired(one)));
    let users = Users {
        views: views.map(|view| format!("view:{}/{view}", view.project)).collect(),
        services: services.filter(|(title, _)| reading.contains(title)).collect(),
        models: models_of(app, &impact)?,
    };
    let definitions = [Kind::View, Kind::Service].into_iter().flat_map(|kind| impact.of_kind(kind));
    let models = users.models.iter().map(|model| (model.title.clone(), impact.verdict(&model.record)));
    let verdicts = definitions.map(|one| (one.node.title(), one.verdict)).chain(models);
    let of_users =
        verdicts.filter_map(|(title, verdict)| Some((title, verdict.doubt()?.to_string()))).collect();
    Ok((users, Doubts { of_users, incomplete: incomplete(app, &impact) }))
}

/// The models that depend on a training set, each with what its run used it for; nothing if only indirectly.
/// Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// A record is damaged.
pub fn of_dataset(app: &App, dataset: Hash, most: usize) -> Result<Vec<(models::Summary, Vec<InputRole>)>> {
    Ok(of_dataset_with_doubts(app, dataset, most)?.0)
}

/// A model, and what its run used a training set for.
type DatasetUser = (models::Summary, Vec<InputRole>);

/// Like [`of_dataset`], and says why models may be missing.
///
/// # Errors
/// Those of [`of_dataset`].
pub fn of_dataset_with_doubts(app: &App, dataset: Hash, most: usize) -> Result<(Vec<DatasetUser>, Doubts)> {
    let with_roles = |model: models::Summary| {
        let meta = app.node().meta().read();
        let facts = match meta.ledger().record(&model.record)? {
            Some(Record::Model(recorded)) => meta.run_facts(recorded.run)?,
            _ => None,
        };
        let inputs = facts.into_iter().flat_map(|facts| facts.inputs);
        Ok((model, inputs.filter(|input| input.record == dataset).map(|input| input.role).collect()))
    };
    let impact = impact::downstream(app.node().meta(), Origin::Records(&[dataset]));
    let models = models_of(app, &impact)?;
    let doubt = |model: &models::Summary| {
        Some((model.title.clone(), impact.verdict(&model.record).doubt()?.to_string()))
    };
    let cut = (models.len() > most).then(|| format!("only the first {most} models are listed"));
    let doubts = Doubts {
        of_users: models.iter().filter_map(doubt).collect(),
        incomplete: incomplete(app, &impact).or(cut),
    };
    Ok((models.into_iter().take(most).map(with_roles).collect::<Result<_>>()?, doubts))
}

/// Why users may be missing.
fn incomplete(app: &App, impact: &Impact) -> Option<String> {
    let mut users =
        [Kind::View, Kind::Service, Kind::Model].into_iter().flat_map(|kind| impact.of_kind(kind));
    let is_hidden = users.any(|one| !app.may_see(&one.node));
    impact
        .incomplete()
        .map(|doubt| doubt.to_string())
        .or_else(|| is_hidden.then(|| lineage::HIDDEN.to_owned()))
}

/// The models that may be affected: those with an alias first, and then the newest.
fn models_of(app: &App, impact: &Impact) -> Result<Vec<models::Summary>> {
    let mut models = models::summaries(app, |model| impact.may_affect(&model.record))?;
    models.sort_by_key(|model| (model.aliases.is_empty(), std::cmp::Reverse(model.created)));
    Ok(models)
}
