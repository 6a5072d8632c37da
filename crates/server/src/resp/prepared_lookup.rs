//! What a command asks about an entity, and the answer.

use std::{collections::BTreeSet, sync::Arc};

use lineate_node::{FeatureValue, FoundRows, LookupPlan, api::Status};
use lineate_service::{
    App, Error, Result, lookup,
    messages::parse,
    metrics::{StatusCounts, ValueCounts},
};
use lineate_types::{Name, limits};

use super::{
    reply::{Protocol, array, error, insert_before, integer, string, written},
    value,
};

/// A command without its key.
pub(super) struct PreparedLookup {
    /// Has the caller that may look it up.
    app: App,
    /// The service as the client writes it.
    service: String,
    plan: Arc<LookupPlan>,
    wanted: ReplyShape,
    /// The features that `@status` describes.
    features: Vec<usize>,
    /// The views that `@event_time` describes.
    views: BTreeSet<usize>,
    /// Counts the values that are returned.
    counts: Arc<ValueCounts>,
}

/// What a command returns.
#[derive(Debug)]
pub(super) enum ReplyShape {
    /// The value of a field.
    Value(Field),
    /// An array with the value of each field.
    Values(Vec<Field>),
    /// A map of all features that have a value.
    Present,
    /// Whether a field has a value.
    HasField(Field),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// A feature, given by its position in the service.
    Feature(usize),
    /// The status of each feature.
    Status,
    /// The event time of each view.
    EventTime,
    /// The time for which the values are valid.
    AsOf,
}

impl PreparedLookup {
    /// Resolves a service and what is wanted of it.
    ///
    /// # Errors
    /// There is no such service, the caller lacks the role in its project, or `wanted` fails.
    pub(super) fn new(
        app: &App,
        service: &str,
        wanted: impl FnOnce(&LookupPlan) -> Result<ReplyShape>,
    ) -> Result<Self> {
        let plan = resolve(app, service)?;
        let wanted = wanted(&plan)?;
        let features = described(wanted.fields(), plan.service().output.fields().len());
        let views = features.iter().filter_map(|feature| plan.view_of(*feature)).collect();
        let counts =
            app.metrics().lookup_counts().in_project(plan.service().service.project.as_str(), plan.name());
        Ok(Self { app: app.clone(), service: service.to_owned(), plan, wanted, features, views, counts })
    }

    pub(super) fn app(&self) -> &App {
        &self.app
    }

    pub(super) fn service(&self) -> &str {
        &self.service
    }

    pub(super) fn plan(&self) -> &Arc<LookupPlan> {
        &self.plan
    }

    /// Writes the answer for an entity, and counts its values.
    pub(super) fn answer(&self, rows: &FoundRows<'_>, entity: usize, protocol: Protocol, out: &mut Vec<u8>) {
        let mut statuses = StatusCounts::default();
        self.write(rows, entity, protocol, out, &mut statuses);
        self.counts.add(statuses);
    }

    fn write(
        &self,
        rows: &FoundRows<'_>,
        entity: usize,
        protocol: Protocol,
        out: &mut Vec<u8>,
        statuses: &mut StatusCounts,
    ) {
        let start = out.len();
        match &self.wanted {
            ReplyShape::Value(field) => self.write_field(*field, rows, entity, protocol, out, statuses),
            ReplyShape::Values(fields) => {
                array(out, fields.len());
                for field in fields {
                    self.write_field(*field, rows, entity, protocol, out, statuses);
                    if out.len() - start > limits::RESP_REPLY_BYTES {
                        return refuse_large(out, start);
                    }
                }
            }
            ReplyShape::Present => {
                let mut members = 0;
                for (feature, field) in self.plan.service().output.fields().iter().enumerate() {
                    let Some(value) = found(rows, feature, entity, statuses) else { continue };
                    string(out, field.name());
                    value::write(out, field, value);
                    members += 1;
                    if out.len() - start > limits::RESP_REPLY_BYTES {
                        return refuse_large(out, start);
                    }
                }
                insert_before(out, start, |out| protocol.map(out, members));
            }
            ReplyShape::HasField(Field::Feature(feature)) => {
                integer(out, found(rows, *feature, entity, statuses).is_some().into());
            }
            ReplyShape::HasField(_) => integer(out, 1),
        }
    }

    fn write_field(
        &self,
        field: Field,
        rows: &FoundRows<'_>,
        entity: usize,
        protocol: Protocol,
        out: &mut Vec<u8>,
        statuses: &mut StatusCounts,
    ) {
        match field {
            Field::Feature(feature) => {
                let field = self.plan.service().output.fields().get(feature);
                match field.zip(found(rows, feature, entity, statuses)) {
                    Some((field, value)) => value::write(out, field, value),
                    None => protocol.nil(out),
                }
            }
            Field::AsOf => value::display(out, rows.as_of()),
            Field::Status => written(out, |out| {
                for (position, feature) in self.features.iter().enumerate() {
                    let status = rows.value(*feature, entity).err().unwrap_or(Status::Present);
                    let comma = if position == 0 { "" } else { "," };
                    value::print(out, format_args!("{comma}{status}"));
                }
            }),
            Field::EventTime => written(out, |out| {
                let views = self.plan.views().enumerate().filter(|(view, _)| self.views.contains(view));
                let times =
                    views.filter_map(|(view, (_, of_view))| Some((of_view, rows.event_time(view, entity)?)));
                for (position, (view, time)) in times.enumerate() {
                    let comma = if position == 0 { "" } else { "," };
                    value::print(out, format_args!("{comma}{}={time}", view.alias));
                }
            }),
        }
    }
}

/// The value of a feature, if there is one. Counts its status.
#[inline(always)]
fn found<'a>(
    rows: &FoundRows<'a>,
    feature: usize,
    entity: usize,
    statuses: &mut StatusCounts,
) -> Option<FeatureValue<'a>> {
    let value = rows.value(feature, entity);
    statuses.add(value.as_ref().err().copied().unwrap_or(Status::Present));
    value.ok()
}

impl ReplyShape {
    /// An array with the value of each field.
    ///
    /// # Errors
    /// The service has no such feature, or a field about the others appears twice.
    pub(super) fn values<'a>(plan: &LookupPlan, names: impl Iterator<Item = &'a [u8]>) -> Result<Self> {
        let fields = names.map(|name| Field::new(plan, name)).collect::<Result<Vec<_>>>()?;
        for (field, name) in Field::OTHERS {
            if fields.iter().filter(|known| **known == field).count() > 1 {
                return Err(Error::Invalid(format!("`{name}` appears twice")));
            }
        }
        Ok(Self::Values(fields))
    }

    fn fields(&self) -> &[Field] {
        match self {
            Self::Value(field) | Self::HasField(field) => std::slice::from_ref(field),
            Self::Values(fields) => fields,
            Self::Present => &[],
        }
    }
}

impl Field {
    /// The fields that are not features.
    const OTHERS: [(Self, &'static str); 3] =
        [(Self::Status, "@status"), (Self::EventTime, "@event_time"), (Self::AsOf, "@as_of")];

    /// The field with a name.
    ///
    /// # Errors
    /// The service has no such feature.
    pub(super) fn new(plan: &LookupPlan, name: &[u8]) -> Result<Self> {
        let name = String::from_utf8_lossy(name);
        let other = || Self::OTHERS.into_iter().find(|(_, known)| *known == name).map(|(field, _)| field);
        plan.feature(&name).map(Self::Feature).or_else(other).ok_or_else(|| {
            let known = plan.service().output.fields().iter().map(|field| field.name().as_str());
            let hint =
                Name::nearest(&name, known).map_or(String::new(), |near| format!("; did you mean `{near}`?"));
            Error::Invalid(format!("{} has no feature `{name}`{hint}", plan.name()))
        })
    }
}

/// The plan of a service.
///
/// # Errors
/// There is no such service, or the caller lacks the role in its project.
pub(super) fn resolve(app: &App, service: &str) -> Result<Arc<LookupPlan>> {
    let reference = parse::reference("service", service)?;
    lookup::plan(app, reference.project, &reference.name)
}

/// The features among some fields. All features of the service if there are none.
fn described(fields: &[Field], features: usize) -> Vec<usize> {
    if !fields.iter().any(|field| matches!(field, Field::Status | Field::EventTime)) {
        return Vec::new();
    }
    let asked: Vec<usize> = fields
        .iter()
        .filter_map(|field| match field {
            Field::Feature(feature) => Some(*feature),
            Field::Status | Field::EventTime | Field::AsOf => None,
        })
        .collect();
    if asked.is_empty() { (0..features).collect() } else { asked }
}

/// Replaces an answer that is too large.
fn refuse_large(out: &mut Vec<u8>, start: usize) {
    out.truncate(start);
    let why = format!("the reply takes more than {} bytes; ask for fewer fields", limits::RESP_REPLY_BYTES);
    error(out, "ERR", &why);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_described_that_were_asked_for_or_else_all() {
        let (first, third) = (Field::Feature(0), Field::Feature(2));
        assert_eq!(described(&[third, Field::Status, first], 3), [2, 0]);
        assert_eq!(described(&[Field::AsOf, Field::EventTime], 3), [0, 1, 2]);
        assert_eq!(described(&[first, Field::AsOf], 3), [0_usize; 0]);
    }
}
