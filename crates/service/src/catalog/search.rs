//! Finds views, features, services, training sets and models by words.
//!
//! Every word must occur somewhere. A feature also has the words of its view, but is only found if one word is its own. So an owner finds
//! her views, and not each of their features.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lineate_ledger::graph::counted;
use lineate_proto::v1::{SearchReply, SearchRequest, search_reply::Hit};
use lineate_state::catalog::{Catalog, sources::rejects_of, watches::holds_rows_of};
use lineate_types::{Name, NodeKind, ViewDefinition};

use super::{governed::log_named, results::has_results};
use crate::{
    App, Error, Result,
    app::catalog_cache::{DefinitionName, Index, Indexed, IndexedFeature},
};

/// The kinds of results. This is their order if they fit equally well.
pub const KINDS: [&str; 5] = ["view", "service", "model", "dataset", "feature"];
const USUAL_HITS: usize = 50;
const MOST_HITS: usize = 1_000;
const TEXT_BYTES: usize = 1_024;
const MOST_WORDS: usize = 32;

/// Something that can be found.
#[derive(Clone, Copy)]
enum Candidate<'a> {
    Definition(&'a DefinitionName, &'a Indexed),
    Feature(&'a DefinitionName, &'a Indexed, &'a IndexedFeature),
    Trained(&'a Trained),
}

/// A version of a training set or model.
struct Trained {
    kind: NodeKind,
    project: Name,
    name: Name,
    version: u32,
    summary: String,
    /// Its project, and its service or its aliases.
    text: String,
}

/// The words of a search, in lowercase.
struct Words(Vec<String>);

/// Searches the projects that the caller may see, and the features that are shared with them.
/// Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// The text is too long, or the kind is unknown.
pub fn search(app: &App, request: &SearchRequest) -> Result<SearchReply> {
    search_among(app, request, |_| true)
}

/// Like [`search`], without logs of predictions, held rows, rejected messages and results of checks.
///
/// # Errors
/// The text is too long, or the kind is unknown.
pub fn without_internal_views(app: &App, request: &SearchRequest) -> Result<SearchReply> {
    let catalog = app.catalog();
    search_among(app, request, |(project, kind, name)| {
        *kind != NodeKind::View || !is_internal(&catalog, project, name)
    })
}

fn is_internal(catalog: &Catalog, project: &Name, name: &Name) -> bool {
    let Some(view) = catalog.view_versions(project, name).pop() else { return false };
    holds_rows_of(view).is_some()
        || rejects_of(view).is_some()
        || has_results(project, name, &view.entity)
        || log_named(catalog, project, name).is_some()
}

fn search_among(
    app: &App,
    request: &SearchRequest,
    is_listed: impl Fn(&DefinitionName) -> bool,
) -> Result<SearchReply> {
    let SearchRequest { text, project, kind, limit, offset } = request;
    if !kind.is_empty() && !KINDS.contains(&kind.as_str()) {
        return Err(Error::Invalid(format!("`{kind}` is no kind of result; there are {}", KINDS.join(", "))));
    }
    let words = Words::of(text)?;
    let is_wanted = |of: &Name| (project.is_empty() || of.as_str() == project) && app.may_use(of);
    let (index, trained) = (app.catalog_cache().index(app.node()), trained(app, &words));
    let mut found: Vec<(u32, Candidate<'_>)> = Vec::new();
    for (name, indexed) in index.definitions.iter().filter(|(name, _)| is_wanted(&name.0) && is_listed(name))
    {
        let own = words.scores(name.2.as_str(), &indexed.text);
        found.extend(total(own.iter().copied()).map(|score| (score, Candidate::Definition(name, indexed))));
        for feature in &indexed.features {
            let score = words.of_feature(feature, &own);
            found.extend(score.map(|score| (score, Candidate::Feature(name, indexed, feature))));
        }
    }
    let catalog = app.catalog();
    let offered = catalog.offered_features(|share| {
        let is_asked_for = ["", share.project.as_str(), share.with.as_str()].contains(&project.as_str());
        is_asked_for && app.may_use(&share.with) && !is_wanted(&share.project)
    });
    for (view, features) in &offered {
        if let Some(view) = catalog.view_by_id(*view) {
            found.extend(shared(&index, view, features, &words));
        }
    }
    for one in trained.iter().filter(|one| is_wanted(&one.project)) {
        let score = total(words.scores(one.name.as_str(), &one.text).into_iter());
        found.extend(score.map(|score| (score, Candidate::Trained(one))));
    }
    let count = |kind: &str| found.iter().filter(|(_, one)| one.kind() == kind).count() as u32;
    let counts = KINDS.iter().map(|kind| ((*kind).to_owned(), count(kind))).collect();
    found.retain(|(_, one)| kind.is_empty() || one.kind() == kind);
    found.sort_by_cached_key(|(score, one)| {
        (Reverse(*score), KINDS.iter().position(|kind| *kind == one.kind()))
    });
    let limit = if *limit == 0 { USUAL_HITS } else { MOST_HITS.min(*limit as usize) };
    let hits = found.iter().skip(*offset as usize).take(limit).map(|(_, one)| one.hit());
    Ok(SearchReply { hits: hits.collect(), counts })
}

/// Finds shared features. Their view is no result, so its name and owner find them, too. Its description is private.
fn shared<'a>(
    index: &'a Index,
    view: &ViewDefinition,
    features: &BTreeSet<&Name>,
    words: &Words,
) -> Vec<(u32, Candidate<'a>)> {
    let entry = index.definitions.get_key_value(&(view.project.clone(), NodeKind::View, view.name.clone()));
    let Some((name, indexed)) = entry.filter(|(_, indexed)| indexed.version == view.version) else {
        return Vec::new();
    };
    let owner = indexed.annotations.owner.as_deref().unwrap_or_default().to_lowercase();
    let mut found = Vec::new();
    for feature in indexed.features.iter().filter(|feature| features.contains(&feature.name)) {
        let text = format!("{}\n{}\n{owner}\n{}", view.project, view.name, feature.text);
        if let Some(score) = total(words.scores(feature.name.as_str(), &text).into_iter()) {
            found.push((score, Candidate::Feature(name, indexed, feature)));
        }
    }
    found
}

/// The newest version of each training set and model, or the version whose alias is among the words.
fn trained(app: &App, words: &Words) -> Vec<Trained> {
    let meta = app.node().meta().read();
    let datasets: BTreeMap<_, _> =
        meta.datasets().map(|one| ((&one.draft.project, &one.draft.name), one)).collect();
    let datasets = datasets.into_iter().map(|((project, name), newest)| Trained {
        kind: NodeKind::Dataset,
        project: project.clone(),
        name: name.clone(),
        version: newest.version,
        summary: format!("{} from {}", counted(newest.draft.all_rows(), "row"), newest.draft.service),
        text: format!("{project}\n{}", newest.draft.service),
    });
    let mut models: BTreeMap<_, ((bool, u32), Vec<String>)> = BTreeMap::new();
    for model in meta.models() {
        let (version, aliases) = models.entry((&model.draft.project, &model.draft.name)).or_default();
        let is_named = model.aliases.iter().any(|alias| words.0.iter().any(|word| word == alias.as_str()));
        *version = (is_named, model.version).max(*version);
        aliases.extend(model.aliases.iter().map(|alias| format!("{alias}: v{}", model.version)));
    }
    let models = models.into_iter().map(|((project, name), ((_, version), aliases))| Trained {
        kind: NodeKind::Model,
        project: project.clone(),
        name: name.clone(),
        version,
        summary: aliases.join(", "),
        text: format!("{project}\n{}", aliases.join("\n")),
    });
    datasets.chain(models).collect()
}

/// The sum of the scores of all words; none if one of them does not occur.
fn total(scores: impl Iterator<Item = u32>) -> Option<u32> {
    scores.map(|score| Some(score).filter(|score| *score > 0)).sum()
}

impl Words {
    /// Names can be written as elsewhere: `view:flights/weather@v2`, `weather.temp`, `weather__temp`.
    fn of(text: &str) -> Result<Self> {
        let too_long = || {
            Error::Invalid(format!("a search can have {MOST_WORDS} words and {TEXT_BYTES} bytes; shorten it"))
        };
        if text.len() > TEXT_BYTES {
            return Err(too_long());
        }
        let text = text.to_lowercase().replace("__", " ");
        let names = text.split_whitespace().map(|word| {
            let word =
                word.split_once(':').filter(|(kind, _)| KINDS.contains(kind)).map_or(word, |(_, name)| name);
            word.rsplit_once('@')
                .filter(|(_, version)| lineate_types::VersionedName::is_version(version))
                .map_or(word, |(name, _)| name)
        });
        let words = names.flat_map(|name| name.split(['/', '.'])).filter(|word| !word.is_empty());
        let words: Vec<String> = words.map(str::to_owned).collect();
        if words.len() > MOST_WORDS { Err(too_long()) } else { Ok(Self(words)) }
    }

    fn scores(&self, name: &str, text: &str) -> Vec<u32> {
        self.0.iter().map(|word| score(word, name, text)).collect()
    }

    /// `of_view` has the score of each word in the view of the feature.
    fn of_feature(&self, feature: &IndexedFeature, of_view: &[u32]) -> Option<u32> {
        let mut has_own = self.0.is_empty();
        let scores = self.0.iter().zip(of_view).map(|(word, of_view)| {
            let own = score(word, feature.name.as_str(), &feature.text);
            has_own |= own > 0;
            own.max(of_view.div_ceil(2))
        });
        total(scores).filter(|_| has_own)
    }
}

/// How well a word fits something with this name and other text; 0 if it does not occur.
fn score(word: &str, name: &str, text: &str) -> u32 {
    if !name.contains(word) {
        u32::from(text.contains(word))
    } else if name == word {
        16
    } else if name.starts_with(word) || name.split('_').any(|part| part.starts_with(word)) {
        8
    } else {
        4
    }
}

impl Candidate<'_> {
    fn kind(self) -> &'static str {
        match self {
            Self::Definition((_, kind, _), _) | Self::Trained(Trained { kind, .. }) => kind.as_str(),
            Self::Feature(..) => "feature",
        }
    }

    fn hit(self) -> Hit {
        let named = |kind: NodeKind, project: &Name, name: &Name, version: u32, summary: &str| Hit {
            kind: self.kind().to_owned(),
            project: project.to_string(),
            name: name.to_string(),
            node: format!("{}:{project}/{name}@v{version}", kind.as_str()),
            summary: summary.to_owned(),
            ..Hit::default()
        };
        let defined = |(project, kind, name): &DefinitionName, indexed: &Indexed| Hit {
            description: indexed.annotations.description.clone().unwrap_or_default(),
            owner: indexed.annotations.owner.clone().unwrap_or_default(),
            tags: indexed.annotations.tags.clone(),
            ..named(*kind, project, name, indexed.version, &indexed.summary)
        };
        match self {
            Self::Definition(name, indexed) => defined(name, indexed),
            Self::Feature(name, indexed, feature) => Hit {
                name: feature.name.to_string(),
                description: indexed
                    .annotations
                    .columns
                    .get(feature.name.as_str())
                    .cloned()
                    .unwrap_or_default(),
                summary: feature.data_type.clone(),
                ..defined(name, indexed)
            },
            Self::Trained(one) => named(one.kind, &one.project, &one.name, one.version, &one.summary),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_as_they_are_written_elsewhere() {
        let words = |text: &str| Words::of(text).expect("is short").0.join(" ");
        assert_eq!(words("view:Flights/weather@v2"), "flights weather");
        assert_eq!(words("weather__temp  weather.temp"), "weather temp weather temp");
        assert_eq!(words("ada@example.com team=Risk"), "ada@example com team=risk");
        assert!(Words::of(&"a ".repeat(MOST_WORDS + 1)).is_err() && Words::of(&"a".repeat(2_000)).is_err());
    }

    #[test]
    fn whole_name_ranks_before_its_start_its_middle_and_other_text() {
        let scores = ["rate", "click_rate", "accelerate", "speed", "x"]
            .map(|name| score("rate", name, if name == "speed" { "the rate of change" } else { "" }));
        assert_eq!(scores, [16, 8, 4, 1, 0]);
    }
}
