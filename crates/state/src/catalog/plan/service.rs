//! Plans a service: resolves the features that it selects, and checks its columns.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{
    Action, AggregateFunction, DataType, KeyFeature, KeyMapping, KeyType, Name, NodeKind, Pooling, Problem,
    ServiceDefinition, ServiceFeature, VersionedName, ViewDefinition, limits, phrase,
};

use super::{ChangeKind, Planner, Upgrade, check_limit, count, entity::show_keys, event_warnings};
use crate::{
    Error,
    catalog::{
        Catalog, answers, authored, on_demand, service_change, sources::rejects_of, watches::holds_rows_of,
    },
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
        let listed = self.check_key_features(&features)?;
        for feature in &mut features {
            feature.pooling = self.pooling(feature, listed.contains(&feature.alias))?;
        }
        if features.iter().all(ServiceFeature::is_hidden) && authored.on_demand.iter().all(|one| one.hidden) {
            return Err(Error::Invalid(
                "all its features are hidden; a service must return at least one".into(),
            ));
        }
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
        let present = (next > 1)
            .then(|| self.catalog.unretired_service(&self.project, &wanted).ok().cloned())
            .flatten();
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
        self.catalog.check_shares(&service)?;
        self.catalog.check_shared_versions(&service)?;
        let mut details = vec![self.describe(&service)];
        details.extend(key_features(&service));
        details.extend(on_demand::describe(&service));
        details.extend(hidden(&service));
        if let (ChangeKind::Changed, Some(present)) = (kind, &present) {
            details.extend(service_change::differences(&self.catalog, present, &service));
            let changed = answers::changed(self.reviewer(), present, &service);
            self.changed_answers.extend(changed);
            if present.revision != revision
                && let Some(why) = self.reviewer().fault_of_service(present)
            {
                let text = format!(
                    "service {present} has revision {}, {why}; its upgrade can change lookups",
                    present.revision
                );
                let histories =
                    self.catalog.views_of(present).map(ViewDefinition::recorded_history).collect();
                self.upgrades.push(Upgrade { text, histories });
            }
        }
        // Accepting a finding changes the service, but makes no version.
        let accepted = self.accept_for_service(&service, &authored.accept)?;
        let shown =
            if kind == ChangeKind::Unchanged && !accepted.is_empty() { ChangeKind::Changed } else { kind };
        details.extend(accepted);
        self.push_change(shown, "service", service.to_string(), details, vec![]);
        if let Some((change, present)) = self.changes.last_mut().zip(present.as_ref()) {
            change.background = on_demand::describe_kept(present, &service);
        }
        let reviewer = self.reviewer();
        self.warn(
            reviewer.doubts_about_service(&service).into_iter().chain(reviewer.outdated_service(&service)),
        );
        self.warn(event_warnings::misaligned_lists(&self.catalog, &service));
        if kind != ChangeKind::Unchanged {
            self.catalog.insert_service(service.clone());
            self.resolved.services.push(service);
        }
        self.size.check(&self.resolved)
    }

    /// Finds the view of a selection, which is `project/name` if it is shared.
    fn selected_view(&self, text: &str) -> Result<&ViewDefinition, Error> {
        let invalid = |cause: lineate_types::NameError| Error::Invalid(cause.to_string());
        let (owner, name) = text.split_once('/').unwrap_or((self.project.as_str(), text));
        let owner = Name::new(owner).map_err(invalid)?;
        let wanted: VersionedName = name.parse().map_err(invalid)?;
        if owner == self.project {
            self.catalog.view(&owner, &wanted)
        } else {
            self.catalog.shared_view(&owner, &wanted, &self.project)
        }
    }

    fn select(
        &self,
        selection: &authored::Selection,
        features: &mut Vec<ServiceFeature>,
    ) -> Result<(), Error> {
        let visible = self.catalog.as_seen_from(self.selected_view(&selection.view)?, &self.project);
        let view: &ViewDefinition = &visible;
        let mut inputs = self.catalog.with_inputs(view).into_iter();
        if let Some((view, original)) = inputs.find_map(|input| Some((input, holds_rows_of(input)?))) {
            return Err(Problem::invalid(phrase!(
                "{view} has the rows that rules keep out of `{original}`, so no service may read it; {fill} releases them";
                fill = Action::fill_from(original, &view.name)
            )).into());
        }
        let mut inputs = self.catalog.with_inputs(view).into_iter();
        if let Some((view, original)) = inputs.find_map(|input| Some((input, rejects_of(input)?))) {
            return Err(Problem::invalid(phrase!(
                "{view} has the messages that the source of `{original}` has rejected, so no service may read it; \
                 {retry} converts them again";
                retry = Action::retry_source(original)
            )).into());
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
                hidden: selection.hidden.then_some(true),
                pooling: selection.pool,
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

    /// Checks that each key that comes from a feature names one of its type or a list of that, in a view whose keys callers send. Returns
    /// the aliases with such a list.
    fn check_key_features(&self, features: &[ServiceFeature]) -> Result<BTreeSet<Name>, Error> {
        let aliases: BTreeMap<&Name, &ServiceFeature> =
            features.iter().map(|feature| (&feature.alias, feature)).collect();
        let mut listed = BTreeSet::new();
        for feature in aliases.values() {
            let keys = self.catalog.view_by_id(feature.view).map_or(&[][..], |view| &view.keys);
            for (mapping, key) in feature.keys.iter().zip(keys) {
                let Some(from) = &mapping.from else { continue };
                let within =
                    |error: Error| error.within(&format!("key `{}` of `{}`", key.name, feature.alias));
                let is_list = self.check_key_feature(from, key.key_type, &aliases).map_err(within)?;
                if is_list && !listed.insert(feature.alias.clone()) {
                    let why =
                        "another key comes from a list, too, and only one may; let callers send one of them";
                    return Err(within(Error::Invalid(why.to_owned())));
                }
            }
        }
        Ok(listed)
    }

    /// What a feature returns for a list of keys, if it has one.
    fn pooling(&self, feature: &ServiceFeature, has_list: bool) -> Result<Option<Pooling>, Error> {
        let ServiceFeature { alias, feature: name, .. } = feature;
        let pooling = match feature.pooling {
            None if !has_list => return Ok(None),
            Some(_) if !has_list => {
                return Err(Error::Invalid(format!(
                    "`{alias}` has `pool`, but none of its keys comes from a list; remove `pool`, or name a list in `keys`, such as a `last_k`, \
                     or a `count` with `by`"
                )));
            }
            named => named.unwrap_or(Pooling::List),
        };
        let view = self.catalog.view_by_id(feature.view).ok_or_else(|| Error::no_view(feature.view))?;
        let (_, stored) = view.feature(name.as_str()).ok_or_else(|| unknown_feature(view, name))?;
        let result = pooling.result_type(&stored.data_type).ok_or_else(|| {
            let types = match pooling {
                Pooling::Sum => "int32, int64, floats, decimals and durations",
                Pooling::Min | Pooling::Max => "int32, int64, floats, decimals, durations and times",
                Pooling::Distinct => "single values",
                Pooling::Mode | Pooling::Histogram => "text, integers, decimals and booleans",
                _ => "int32, int64, floats, decimals, vectors and lists of these numbers",
            };
            Error::Invalid(format!(
                "`{alias}.{name}` has type {}, but `pool: {}` is for {types}; choose such features with `features`, or remove `pool`",
                stored.data_type,
                pooling.as_str()
            ))
        })?;
        // Logs of predictions define a column with the text of the type.
        match result.to_string().parse::<DataType>() {
            Ok(_) => Ok(Some(pooling)),
            Err(cause) => Err(Error::Invalid(format!(
                "`{alias}.{name}` cannot be returned as a list: {cause}; leave it out"
            ))),
        }
    }

    /// Returns whether the feature is a list of keys, or a map that counts keys.
    fn check_key_feature(
        &self,
        from: &KeyFeature,
        key_type: KeyType,
        aliases: &BTreeMap<&Name, &ServiceFeature>,
    ) -> Result<bool, Error> {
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
        if !self.catalog.is_shared(view, feature, &self.project) {
            return Err(unknown_feature(&self.catalog.as_seen_from(view, &self.project), feature));
        }
        let (_, found) = view.feature(feature.as_str()).ok_or_else(|| unknown_feature(view, feature))?;
        let (element, is_list) = match &found.data_type {
            DataType::List(element) => (&**element, true),
            DataType::Map(_) => return check_counted_keys(view, from, key_type).map(|()| true),
            single => (single, false),
        };
        match *element == key_type.data_type() {
            true => Ok(is_list),
            false => Err(Error::Invalid(format!(
                "it has type {key_type}, but {}`{alias}.{feature}` has {element}; give both the same type",
                if is_list { "each element of " } else { "" }
            ))),
        }
    }

    fn describe(&self, service: &ServiceDefinition) -> String {
        let views: BTreeSet<String> = service
            .features
            .iter()
            .filter_map(|feature| self.catalog.view_by_id(feature.view).map(|view| (feature, view)))
            .map(|(feature, view)| match feature.alias == view.name {
                true => Catalog::view_title(view, &self.project),
                false => format!("{} as {}", Catalog::view_title(view, &self.project), feature.alias),
            })
            .collect();
        format!("{} of {}", count(&service.features), views.into_iter().collect::<Vec<_>>().join(", "))
    }
}

/// Checks that a map of a view counts keys of a type. Other maps do not say which type their texts stand for, or leave keys out.
fn check_counted_keys(view: &ViewDefinition, from: &KeyFeature, key_type: KeyType) -> Result<(), Error> {
    let KeyFeature { alias, feature } = from;
    let count = view.aggregate(feature.as_str()).filter(|found| found.function == AggregateFunction::Count);
    match count.and_then(|count| count.by.as_ref()) {
        Some(by) if KeyType::of(&by.data_type) == Some(key_type) => Ok(()),
        Some(by) => Err(Error::Invalid(format!(
            "it has type {key_type}, but `{alias}.{feature}` counts by values of type {}; give both the same type",
            by.data_type
        ))),
        None => Err(Error::Invalid(format!(
            "the map `{alias}.{feature}` cannot supply keys; name a `count` with `by`, or a list"
        ))),
    }
}

/// Describes the keys that come from features, a line each.
fn key_features(service: &ServiceDefinition) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for ServiceFeature { alias, keys, pooling, .. } in &service.features {
        let keys = keys.iter().filter(|key| key.from.is_some());
        let lines_of_keys = keys.map(|key| format!("{alias} takes its key {} from {key}", key.key));
        lines.extend(lines_of_keys);
        lines
            .extend(pooling.map(|pooling| format!("{alias} takes the {} of all elements", pooling.as_str())));
    }
    lines
}

/// Names the hidden features, if there are any.
fn hidden(service: &ServiceDefinition) -> Option<String> {
    let stored = service.features.iter().filter(|feature| feature.is_hidden()).map(ServiceFeature::column);
    let computed = service.on_demand_features().iter().filter(|feature| feature.is_hidden());
    let names: Vec<String> = stored.chain(computed.map(|feature| feature.name.to_string())).collect();
    (!names.is_empty()).then(|| format!("does not return {}", names.join(", ")))
}

fn check_columns(features: &[ServiceFeature]) -> Result<(), Error> {
    if features.is_empty() {
        return Err(Error::Invalid("it has no features; a service needs at least one".into()));
    }
    let mut columns = BTreeSet::new();
    let mut aliases: BTreeMap<&Name, &ServiceFeature> = BTreeMap::new();
    for feature in features {
        if !columns.insert((&feature.alias, &feature.feature)) {
            return Err(Problem::invalid(phrase!(
                "column `{}__{}` occurs twice; rename one of the views with {rename}",
                feature.alias, feature.feature;
                rename = Action::rename_view()
            ))
            .into());
        }
        let first = aliases.entry(&feature.alias).or_insert(feature);
        if first.pooling != feature.pooling {
            return Err(Problem::invalid(phrase!(
                "`{}` occurs with different pools, or with and without one; rename one of them with {rename}",
                feature.alias;
                rename = Action::rename_view()
            ))
            .into());
        }
        if (first.view, &first.keys) != (feature.view, &feature.keys) {
            return Err(Problem::invalid(phrase!(
                "`{}` stands for two view versions or key mappings; rename one of them with {rename}",
                feature.alias;
                rename = Action::rename_view()
            ))
            .into());
        }
    }
    Ok(())
}

fn unknown_feature(view: &ViewDefinition, feature: &Name) -> Error {
    let names = || view.features.iter().map(|feature| feature.name.as_str());
    let for_event_time = on_demand::event_time_advice(view).filter(|_| *feature == view.event_time);
    let hint = match (for_event_time, Name::nearest(feature.as_str(), names())) {
        (Some(advice), _) => advice,
        (None, Some(near)) => format!("did you mean `{near}`?"),
        (None, None) => format!("its features are {}", names().collect::<Vec<_>>().join(", ")),
    };
    Error::Invalid(format!("feature `{feature}` is not in view `{view}`; {hint}"))
}
