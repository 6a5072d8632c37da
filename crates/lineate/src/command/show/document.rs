//! A definition with its settings, which the server sends as a definition file in JSON.

use lineate_client::v1::{Annotations, CatalogListing, Definition, definition::Definition as Kind};
use serde_json::{Map, Value};

use crate::error::Error;

/// An entity, a view or a service.
pub(super) struct Described {
    /// What the store has resolved, and its status.
    pub(super) kind: Kind,
    /// What a file says about it.
    pub(super) settings: Map<String, Value>,
}

/// The newest version of each definition.
pub(super) struct Listing {
    pub(super) definitions: Vec<Described>,
    pub(super) default_project: String,
}

impl Described {
    pub(super) fn new(definition: Definition) -> Result<Self, Error> {
        let kind = definition.definition.ok_or_else(|| unreadable("its kind is unknown"))?;
        let section = match kind {
            Kind::Entity(_) => "entities",
            Kind::View(_) => "views",
            Kind::Service(_) => "services",
        };
        let file = parse(&definition.document)?;
        let settings = file.get(section).and_then(|listed| listed.get(0)).and_then(Value::as_object);
        Ok(Self { kind, settings: settings.ok_or_else(|| unreadable("its document lacks it"))?.clone() })
    }

    /// The items of a setting that is a list. A file leaves an empty list out.
    pub(super) fn items(&self, setting: &str) -> impl Iterator<Item = &Value> + use<'_> {
        self.settings.get(setting).and_then(Value::as_array).into_iter().flatten()
    }
}

impl Listing {
    pub(super) fn new(listing: CatalogListing) -> Result<Self, Error> {
        let definitions = listing.definitions.into_iter().map(Described::new).collect::<Result<_, _>>()?;
        Ok(Self { definitions, default_project: listing.default_project })
    }
}

/// The sections of a definition file.
pub(super) fn parse(document: &str) -> Result<Map<String, Value>, Error> {
    serde_json::from_str(document).map_err(|cause| unreadable(&cause.to_string()))
}

/// The description of a column, or an empty text.
pub(super) fn description<'a>(said: Option<&'a Annotations>, column: &str) -> &'a str {
    said.and_then(|said| said.columns.get(column)).map_or("", String::as_str)
}

fn unreadable(why: &str) -> Error {
    lineate_client::Error::Answer(format!("a definition cannot be read: {why}")).into()
}
