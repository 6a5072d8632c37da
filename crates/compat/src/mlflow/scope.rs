//! The project that a request is about, and the names under which its records are found.
//!
//! MLflow knows no projects, so the same names of experiments, models and files occur in several. What is written to the default project
//! has names without a project, and stays visible when another project becomes the default. What is written to any other project has
//! names of that project. If that one becomes the default, its own experiments, models and files hide their namesakes.
//!
//! Invariant: a caller that may not write in the default project changes nothing that requests about it see.

use std::ops::Deref;

use axum::http::HeaderMap;
use lineate_node::api::ForeignName;
use lineate_service::{App, Error, Result, catalog};
use lineate_types::{ErrorKind, HasKind, Hash, Name, phrase};

/// The header that names a project, as for Flight SQL.
const PROJECT: &str = "lineate-project";

/// The app of a caller, in one project.
#[derive(Clone)]
pub(super) struct Scope {
    app: App,
    /// None for the default project.
    other: Option<Name>,
}

/// The name of some records.
#[derive(Debug, Clone)]
pub(super) struct Key {
    kind: &'static str,
    texts: Vec<String>,
    /// Whether it means the same in all projects.
    is_global: bool,
    /// A project that wrote under that name before it became the default sees only its own records with this one.
    owner: Option<Box<Key>>,
}

impl Key {
    /// A name that each project can have.
    pub(super) fn new(kind: &'static str, texts: &[&str]) -> Self {
        Self {
            kind,
            texts: texts.iter().map(|text| (*text).to_owned()).collect(),
            is_global: false,
            owner: None,
        }
    }

    /// The same name, for the records of one thing, which must not be mixed with those of its namesake in another project.
    pub(super) fn unmixed(self) -> Self {
        self.clone().part_of(self)
    }

    /// The same name, for records that belong to such a thing.
    pub(super) fn part_of(self, owner: Self) -> Self {
        Self { owner: Some(Box::new(owner)), ..self }
    }

    /// A name that has a random id or a project among its texts.
    pub(super) fn global(kind: &'static str, texts: &[&str]) -> Self {
        Self { is_global: true, ..Self::new(kind, texts) }
    }

    fn in_project(&self, project: Option<&Name>) -> ForeignName {
        let texts = self.texts.iter().map(String::as_str);
        match project.filter(|_| !self.is_global) {
            Some(project) => ForeignName::new(
                &format!("mlflow {} in project", self.kind),
                [project.as_str()].into_iter().chain(texts),
            ),
            None => ForeignName::new(&format!("mlflow {}", self.kind), texts),
        }
    }
}

impl Scope {
    /// The project that the header names, or else the default one. A caller that may only read one project means that one.
    ///
    /// # Errors
    /// The header names no project that the caller may read.
    pub(super) fn new(app: App, headers: &HeaderMap) -> Result<Self> {
        let default = catalog::project(&app, None).ok();
        let other = match headers.get(PROJECT).filter(|named| !named.is_empty()) {
            Some(named) => Some(existing(&app, &String::from_utf8_lossy(named.as_bytes()))?),
            None if default.is_some() => None,
            None => <[Name; 1]>::try_from(catalog::projects(&app)).ok().map(|[only]| only),
        };
        Ok(Self { app, other: other.filter(|other| Some(other) != default.as_ref()) })
    }

    /// The same caller, asking to write.
    ///
    /// # Errors
    /// It may not do that in any project.
    pub(super) fn writing(self) -> Result<Self> {
        Ok(Self { app: self.app.for_writing()?, ..self })
    }

    /// The project; none if the store has none yet.
    ///
    /// # Errors
    /// The caller lacks the role there.
    pub(super) fn existing_project(&self) -> Result<Option<Name>> {
        match catalog::project(&self.app, self.other.clone()) {
            Ok(project) => Ok(Some(project)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(Error::Forbidden(why)) if self.other.is_none() => Err(Error::Forbidden(
                phrase!("{why}; for another project, send the header `{PROJECT}`"; why = why),
            )),
            Err(error) => Err(error),
        }
    }

    /// The project, if there is one in which the caller has the role.
    pub(super) fn usable_project(&self) -> Option<Name> {
        self.other.clone().or_else(|| catalog::project(&self.app, None).ok())
    }

    /// The project of a new record. A store without projects gets its first one.
    ///
    /// # Errors
    /// The caller lacks the role there.
    pub(super) async fn project_to_write(&self) -> Result<Option<Name>> {
        catalog::ensure_project(&self.app).await?;
        self.existing_project()
    }

    /// The name that a new record gets.
    pub(super) fn foreign_name(&self, key: &Key) -> ForeignName {
        key.in_project(self.other.as_ref())
    }

    /// The records with a name, oldest first. They can include some of former default projects that the caller may not read.
    ///
    /// # Errors
    /// This node does not lead.
    pub(super) async fn named(&self, key: &Key) -> Result<Vec<Hash>> {
        let ledger = self.app.records();
        let mut records = ledger.imported(&key.in_project(None)).await?;
        if key.is_global {
            return Ok(records);
        }
        let Some(project) = self.usable_project() else { return Ok(records) };
        let is_apart = match &key.owner {
            _ if self.other.is_some() => true,
            Some(owner) => !ledger.imported(&owner.in_project(Some(&project))).await?.is_empty(),
            None => false,
        };
        if is_apart {
            records
                .retain(|id| ledger.run_of(*id).is_some_and(|node| node.project.as_ref() == Some(&project)));
        }
        let own = ledger.imported(&key.in_project(Some(&project))).await?;
        if !own.is_empty() {
            records.extend(own);
            records.sort_by_cached_key(|id| ledger.entry(id).map(|entry| entry.seq));
        }
        Ok(records)
    }
}

impl Deref for Scope {
    type Target = App;

    fn deref(&self) -> &App {
        &self.app
    }
}

fn existing(app: &App, named: &str) -> Result<Name> {
    let name =
        Name::new(named).map_err(|cause| Error::Invalid(format!("the header `{PROJECT}`: {cause}")))?;
    let project = catalog::project(app, Some(name))?;
    if catalog::has_project(app, &project) {
        return Ok(project);
    }
    // Clients take "does not exist" for an answer about the experiment or model.
    Err(Error::Invalid(format!(
        "the header `{PROJECT}` names `{project}`, which is no project; define it with `lineate apply`"
    )))
}
