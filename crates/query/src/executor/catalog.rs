//! What statements can name. The host knows it.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::{
    catalog::{CatalogProvider, CatalogProviderList, SchemaProvider, TableProvider},
    error::DataFusionError,
    logical_expr::TableType,
};
use lineate_node::sql::{CATALOG, SYSTEM};
use lineate_types::Name;

use super::{functions, session::Session, table::Table};
use crate::{
    error::passed_on,
    protocol::{Call, Qualified, TableRef},
};

/// The catalog as one query sees it.
#[derive(Debug, Clone)]
pub(super) struct Schemas(pub(super) Arc<Session>);

/// The tables of a project, or those about the store.
#[derive(Debug)]
struct Tables {
    session: Arc<Session>,
    schema: String,
}

impl CatalogProviderList for Schemas {
    fn register_catalog(&self, _: String, _: Arc<dyn CatalogProvider>) -> Option<Arc<dyn CatalogProvider>> {
        None
    }

    fn catalog_names(&self) -> Vec<String> {
        vec![CATALOG.to_owned()]
    }

    fn catalog(&self, name: &str) -> Option<Arc<dyn CatalogProvider>> {
        (name == CATALOG).then(|| Arc::new(self.clone()) as Arc<dyn CatalogProvider>)
    }
}

impl CatalogProvider for Schemas {
    fn schema_names(&self) -> Vec<String> {
        self.0.names(Call::Schemas)
    }

    /// A project that does not exist has a schema, too, whose tables say so.
    fn schema(&self, name: &str) -> Option<Arc<dyn SchemaProvider>> {
        let schema = Name::new(name).ok()?.to_string();
        Some(Arc::new(Tables { session: self.0.clone(), schema }))
    }
}

#[async_trait]
impl SchemaProvider for Tables {
    fn table_names(&self) -> Vec<String> {
        self.session.names(Call::Tables(self.schema.clone()))
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>, DataFusionError> {
        let named = Qualified { schema: self.schema.clone(), name: name.to_owned() };
        match Table::open(&self.session, TableRef::Named(named)) {
            Ok(table) => Ok(Some(table)),
            // The names of functions are looked up as if they were tables.
            Err(_) if functions::NAMES.contains(&name) => Ok(None),
            Err(error) => Err(passed_on(error)),
        }
    }

    /// Without opening it.
    async fn table_type(&self, _: &str) -> Result<Option<TableType>, DataFusionError> {
        Ok(Some(if self.schema == SYSTEM { TableType::View } else { TableType::Base }))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.table_names().iter().any(|known| known == name)
    }
}
