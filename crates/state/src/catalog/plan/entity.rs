//! Plans an entity. Its keys never change.

use lineate_types::{
    Action, DataType, EntityDefinition, ErrorKind, KeyColumn, KeyType, Name, Problem, limits, phrase,
};

use super::{ChangeKind, Planner, check_limit, check_unique};
use crate::{Error, catalog::authored};

/// The entity of views that name none. It has no keys, and is defined with the first of them.
pub(in crate::catalog) const GLOBAL: &str = "global";

impl Planner<'_> {
    /// Defines [`GLOBAL`] if a view of the file needs it. A project exists as long as it has an entity, so one that only selects shared
    /// features gets it, too.
    pub(super) fn global_entity(&mut self) -> Result<(), Error> {
        if !self.file.services.is_empty()
            && self.file.views.is_empty()
            && !self.catalog.projects().contains(&&self.project)
        {
            return self.entity(&authored::Entity { name: global(), keys: Vec::new(), description: None });
        }
        let Some(view) = self.file.views.iter().find(|view| view.entity.is_none()) else { return Ok(()) };
        match self.catalog.entity(&self.project, &global()) {
            Ok(present) if present.keys.is_empty() => Ok(()),
            Ok(_) => Err(Error::Invalid(format!(
                "view `{}`: without an `entity`, it belongs to `{GLOBAL}`, but that has keys here; name its entity, which can have `keys: []`",
                view.name
            ))),
            Err(_) => self.entity(&authored::Entity { name: global(), keys: Vec::new(), description: None }),
        }
    }

    pub(super) fn entity_of(&self, view: &authored::View) -> Result<&EntityDefinition, Error> {
        self.catalog.entity(&self.project, &view.entity.clone().unwrap_or_else(global))
    }

    pub(super) fn entity(&mut self, authored: &authored::Entity) -> Result<(), Error> {
        let within = |error: Error| error.within(&format!("entity `{}`", authored.name));
        let entity = EntityDefinition {
            project: self.project.clone(),
            name: authored.name.clone(),
            keys: resolve_keys(&authored.keys).map_err(within)?,
        };
        let kind = match self.catalog.find_entity(&self.project, &entity.name) {
            Some(present) if *present == entity => ChangeKind::Unchanged,
            Some(present) => {
                let name = &entity.name;
                let is_used =
                    self.before.views().any(|view| (&view.project, &view.entity) == (&self.project, name));
                let instead = match is_used {
                    true => "define an entity with another name".into(),
                    false => phrase!(
                        "no view uses it, so {remove} frees its name";
                        remove = Action::remove(format!("entity:{name}"))
                    ),
                };
                let why = phrase!(
                    "its keys are ({}) and cannot change, but the file has ({}); {instead}",
                    show_keys(&present.keys),
                    show_keys(&entity.keys);
                    instead = instead
                );
                return Err(within(Problem::new(ErrorKind::Conflict, why).into()));
            }
            None => ChangeKind::New,
        };
        let mut details = vec![match entity.keys.is_empty() {
            true => "no keys".to_owned(),
            false => format!("keys {}", show_keys(&entity.keys)),
        }];
        if authored.description.is_some() || authored.keys.iter().any(|key| key.description.is_some()) {
            details.push("the descriptions of an entity and its keys are not stored".into());
        }
        self.push_change(kind, "entity", entity.name.to_string(), details, vec![]);
        if kind == ChangeKind::New {
            self.catalog.insert_entity(entity.clone());
            self.resolved.entities.push(entity);
        }
        Ok(())
    }
}

fn global() -> Name {
    Name::new(GLOBAL).expect("invariant: lower-case letters are a name")
}

fn resolve_keys(keys: &[authored::TypedName]) -> Result<Vec<KeyColumn>, Error> {
    check_limit("keys", keys.len(), limits::KEY_COLUMNS)?;
    check_unique("key", keys.iter().map(|key| &key.name))?;
    let mut columns = Vec::with_capacity(keys.len());
    for key in keys {
        let data_type: DataType =
            key.data_type.parse().map_err(|cause| Error::Invalid(format!("key `{}`: {cause}", key.name)))?;
        let key_type = KeyType::of(&data_type).ok_or_else(|| {
            let known = KeyType::ALL.map(|key_type| key_type.to_string()).join(", ");
            Error::Invalid(format!("key `{}`: a key cannot be {data_type}; it can be {known}", key.name))
        })?;
        columns.push(KeyColumn { name: key.name.clone(), key_type });
    }
    Ok(columns)
}

pub(super) fn show_keys(keys: &[KeyColumn]) -> String {
    if keys.is_empty() {
        return "none".to_owned();
    }
    keys.iter().map(|key| format!("{} {}", key.name, key.key_type)).collect::<Vec<_>>().join(", ")
}
