//! Plans a service: resolves the features that it selects, and checks its columns.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{
    DataType, KeyFeature, KeyMapping, KeyType, Name, NodeKind, ServiceDefinition, ServiceFeature,
    VersionedName, ViewDefinition, limits,
};

use super::{ChangeKind, Planner, check_limit, count, entity::show_keys};
use crate::{
    Error,
    catalog::{answers, authored, on_demand, service_change, sources::rejects_of, watches::holds_rows_of},
};

impl Planner<'_> {
    pub(super) fn service(&mut self, authored: &authored::Service) -> Result<(), Error> {
        let mut features = Vec::new();
        for selection in &authored.features {
            self.select(selection, &mut features)?;
            check_limit("features", features.len(), limits::FEATURES_PER_SERVICE)?;
        }
        check_columns(&features)?;
        self.check_key_columns(&features)?;
        self.check_key_features(&features)?;
        let predecessor = self.catalog.service_versions(&self.project, &authored.name).pop();
        let revision = self.revising.after(predecessor.map(|service| service.revision));
        let check = |text: &str, columns: &[(String, DataType)]| self.engine.check(revision, text, columns);
        let on_demand = on_demand::resolve(&self.catalog, authored, &features, &check)?;
        self.note(NodeKind::Service, &authored.name, &authored.owner, &authored.description, &authored.tags);
        let request = authored.request.iter().map(|column| (&column.name, column.description.as_deref()));
        let computed = authored.on_demand.iter();
        let computed = computed.map(|feature| (&feature.name, feature.description.as_deref()));
        self.note_columns(NodeKind::Service, &authored.name, request.chain(computed));
        let wanted = VersionedName { name: authored.name.clone(), version: None };
        // A retired service that is defined again gets a new version.
        let next = self.catalog.versions_of_service(&self.project, &authored.name).len() as u32 + 1;
        // The error for an unknown name would compare it with all others.
        let present =
            (next > 1).then(|| self.catalog.live_service(&self.project, &wanted).ok().cloned()).flatten();
        let is_unchanged = |present: &ServiceDefinition| {
            (&present.features, &present.on_demand) == (&features, &on_demand)
                && (present.revision == revision || self.reviewer().corrected_in_service(present).is_empty())
        };
        let (kind, version) = match &present {
            None => (ChangeKind::New, next),
            Some(present) if is_unchanged(present) => (ChangeKind::Unchanged, present.version),
            Some(_) => (ChangeKind::Changed, next),
        };
        let service = ServiceDefinition {
            project: self.project.clone(),
            name: authored.name.clone(),
            version,
            features,
            on_demand,
            revision,
        };
        let mut details = vec![self.describe(&service)];
        details.extend(key_features(&service));
        details.extend(on_demand::describe(&service));
        if let (ChangeKind::Changed, Some(present)) = (kind, &present) {
            details.extend(service_change::differences(&self.catalog, present, &service));
            let changed = answers::changed(self.reviewer(), present, &service);
            self.changed_answers.extend(changed);
        }
        self.push_change(kind, "service", service.to_string(), details, vec![]);
        let reviewer = self.reviewer();
        self.warn(reviewer.doubts_about_service(&service), reviewer.outdated_service(&service));
        if kind != ChangeKind::Unchanged {
            self.catalog.insert_service(service.clone());
            self.resolved.services.push(service);
        }
        self.size.check(&self.resolved)
    }

    fn select(
        &self,
        selection: &authored::Selection,
        features: &mut Vec<ServiceFeature>,
    ) -> Result<(), Error> {
        let wanted: VersionedName = selection
            .view
            .parse()
            .map_err(|cause: lineate_types::NameError| Error::Invalid(cause.to_string()))?;
        let view = self.catalog.view(&self.project, &wanted)?;
        let mut inputs = self.catalog.with_inputs(view).into_iter();
        if let Some((view, original)) = inputs.find_map(|input| Some((input, holds_rows_of(input)?))) {
            return Err(Error::Invalid(format!(
                "{view} has the rows that rules keep out of `{original}`, so no service may read it; `lineate fill {original} --from {}` releases them",
                view.name
            )));
        }
        let mut inputs = self.catalog.with_inputs(view).into_iter();
        if let Some((view, original)) = inputs.find_map(|input| Some((input, rejects_of(input)?))) {
            return Err(Error::Invalid(format!(
                "{view} has the messages that the source of `{original}` has rejected, so no service may read it; \
                 `lineate source retry {original}` converts them again"
            )));
        }
        for key in selection.keys.keys().chain(selection.key_features.keys()) {
            if !view.keys.iter().any(|column| column.name == *key) {
                return Err(Error::Invalid(format!(
                    "`{key}` is not a key of view `{view}`; its keys are {}",
                    show_keys(&view.keys)
                )));
            }
        }
        let keys: Vec<KeyMapping> = view
            .keys
            .iter()
            .map(|column| KeyMapping {
                key: column.name.clone(),
                column: selection.keys.get(&column.name).unwrap_or(&column.name).clone(),
                from: selection.key_features.get(&column.name).cloned(),
            })
            .collect();
        let alias = selection.alias.as_ref().unwrap_or(&view.name);
        if let Some(unknown) = selection.exclude.iter().find(|name| view.feature(name.as_str()).is_none()) {
            return Err(unknown_feature(view, unknown));
        }
        let names: Vec<Name> = match &selection.features {
            None => {
                let names = view.features.iter().map(|feature| &feature.name);
                names.filter(|name| !selection.exclude.contains(name)).cloned().collect()
            }
            Some(names) => names.clone(),
        };
        for feature in names {
            if view.feature(feature.as_str()).is_none() {
                return Err(unknown_feature(view, &feature));
            }
            features.push(ServiceFeature {
                view: view.id,
                alias: alias.clone(),
                feature,
                keys: keys.clone(),
            });
        }
        Ok(())
    }

    /// Checks that keys that are read from the same request column have the same type, because a request has one value
    /// per column.
    fn check_key_columns(&self, features: &[ServiceFeature]) -> Result<(), Error> {
        let mut columns: BTreeMap<&Name, KeyType> = BTreeMap::new();
        for feature in features {
            let keys = self.catalog.view_by_id(feature.view).map_or(&[][..], |view| &view.keys);
            for (mapping, key) in feature.keys.iter().zip(keys).filter(|(mapping, _)| mapping.from.is_none())
            {
                let known = *columns.entry(&mapping.column).or_insert(key.key_type);
                if known != key.key_type {
                    return Err(Error::Invalid(format!(
                        "column `{}` is used for a key of type {known} and one of type {}; map one of them to another column with `keys`",
                        mapping.column, key.key_type
                    )));
                }
            }
        }
        Ok(())
    }

    /// Checks that each key that comes from a feature names one of its type, in a view whose keys callers send.
    fn check_key_features(&self, features: &[ServiceFeature]) -> Result<(), Error> {
        let aliases: BTreeMap<&Name, &ServiceFeature> =
            features.iter().map(|feature| (&feature.alias, feature)).collect();
        for feature in aliases.values() {
            let keys = self.catalog.view_by_id(feature.view).map_or(&[][..], |view| &view.keys);
            for (mapping, key) in feature.keys.iter().zip(keys) {
                let Some(from) = &mapping.from else { continue };
                let checked = self.check_key_feature(from, key.key_type, &aliases);
                checked
                    .map_err(|error| error.within(&format!("key `{}` of `{}`", key.name, feature.alias)))?;
            }
        }
        Ok(())
    }

    fn check_key_feature(
        &self,
        from: &KeyFeature,
        key_type: KeyType,
        aliases: &BTreeMap<&Name, &ServiceFeature>,
    ) -> Result<(), Error> {
        let KeyFeature { alias, feature } = from;
        let Some(source) = aliases.get(alias) else {
            let known: Vec<&str> = aliases.keys().map(|alias| alias.as_str()).collect();
            return Err(Error::Invalid(format!(
                "`{alias}` is not a view of this service, which has {}; add one of its features, such as `{alias}.{feature}`",
                known.join(", ")
            )));
        };
        if source.keys.iter().any(|key| key.from.is_some()) {
            return Err(Error::Invalid(format!(
                "a key of `{alias}` comes from a feature, too, and only one such step is allowed; let callers send one of the keys"
            )));
        }
        let view = self.catalog.view_by_id(source.view).ok_or_else(|| Error::no_view(source.view))?;
        let (_, found) = view.feature(feature.as_str()).ok_or_else(|| unknown_feature(view, feature))?;
        match found.data_type == key_type.data_type() {
            true => Ok(()),
            false => Err(Error::Invalid(format!(
                "it has type {key_type}, but `{alias}.{feature}` has {}; give both the same type",
                found.data_type
            ))),
        }
    }

    fn describe(&self, service: &ServiceDefinition) -> String {
        let views: BTreeSet<String> = service
            .features
            .iter()
            .filter_map(|feature| self.catalog.view_by_id(feature.view).map(|view| (feature, view)))
            .map(|(feature, view)| match feature.alias == view.name {
                true => view.to_string(),
                false => format!("{view} as {}", feature.alias),
            })
            .collect();
        format!("{} of {}", count(&service.features), views.into_iter().collect::<Vec<_>>().join(", "))
    }
}

/// Describes the keys that come from features, a line each.
fn key_features(service: &ServiceDefinition) -> BTreeSet<String> {
    let keys =
        service.features.iter().flat_map(|feature| feature.keys.iter().map(move |key| (&feature.alias, key)));
    let keys = keys.filter(|(_, key)| key.from.is_some());
    keys.map(|(alias, key)| format!("{alias} takes its key {} from {key}", key.key)).collect()
}

fn check_columns(features: &[ServiceFeature]) -> Result<(), Error> {
    if features.is_empty() {
        return Err(Error::Invalid("it has no features; a service needs at least one".into()));
    }
    let mut columns = BTreeSet::new();
    let mut aliases: BTreeMap<&Name, &ServiceFeature> = BTreeMap::new();
    for feature in features {
        if !columns.insert((&feature.alias, &feature.feature)) {
            return Err(Error::Invalid(format!(
                "column `{}__{}` occurs twice; rename one of the views with `as`",
                feature.alias, feature.feature
            )));
        }
        let first = aliases.entry(&feature.alias).or_insert(feature);
        if (first.view, &first.keys) != (feature.view, &feature.keys) {
            return Err(Error::Invalid(format!(
                "`{}` stands for two view versions or key mappings; rename one of them with `as`",
                feature.alias
            )));
        }
    }
    Ok(())
}

fn unknown_feature(view: &ViewDefinition, feature: &Name) -> Error {
    let names = || view.features.iter().map(|feature| feature.name.as_str());
    let hint = match Name::nearest(feature.as_str(), names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its features are {}", names().collect::<Vec<_>>().join(", ")),
    };
    Error::Invalid(format!("feature `{feature}` is not in view `{view}`; {hint}"))
}
