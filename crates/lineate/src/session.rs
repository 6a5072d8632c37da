//! A client for one command, and the node behind it where that is in this process.

use std::{sync::Arc, time::Duration};

use lineate_client::{Client, ConnectOptions};
use lineate_server::Embedded;
use lineate_types::{DurationUs, ErrorKind, HasKind, Name};
use tempfile::TempDir;

use crate::{
    error::Error,
    objects,
    output::{Format, failure, progress},
    signing,
    target::Target,
};

/// A connection to a store.
pub(crate) struct Session {
    client: Client,
    embedded: Option<Arc<Embedded>>,
    /// A temporary directory that is deleted when the session ends.
    passing: Option<TempDir>,
}

impl Session {
    /// Opens an embedded store, or connects to the server. With `create`, an embedded store is created if it does not
    /// exist.
    pub(crate) async fn open(
        target: Target,
        connection: &ConnectOptions,
        create: bool,
    ) -> Result<Self, Error> {
        Self::open_with_cache(target, connection, create, None).await
    }

    /// Opens an existing store for a command that looks nothing up. An embedded store then reads no rows into memory.
    pub(crate) async fn open_without_cache(
        target: Target,
        connection: &ConnectOptions,
    ) -> Result<Self, Error> {
        Self::open_with_cache(target, connection, false, Some(0)).await
    }

    async fn open_with_cache(
        target: Target,
        connection: &ConnectOptions,
        create: bool,
        cache_bytes: Option<usize>,
    ) -> Result<Self, Error> {
        match target {
            Target::Address(address) => {
                let client = Client::connect_with(&address, connection).await?;
                Ok(Self { client, embedded: None, passing: None })
            }
            Target::Directory(directory) => {
                let environment = |name: &str| std::env::var(name).ok();
                let signing = signing::from_environment(&environment);
                let objects = objects::from_environment(&environment)?;
                let (sql, keep_for_backups) = (
                    crate::this_build::sql(setting::<bool>("LINEATE_SCALE_SQL_MEMORY")?),
                    setting::<DurationUs>("LINEATE_KEEP_FOR_BACKUPS")?,
                );
                let protect_records = setting("LINEATE_PROTECT_RECORDS")?.unwrap_or(true);
                let opening =
                    Embedded::open(directory, create, &signing, sql, objects, progress::advance, cache_bytes);
                let embedded = Arc::new(opening.await?);
                embedded.set_protect_records(protect_records);
                if let Some(limit) = keep_for_backups {
                    embedded.set_keep_for_backups(limit);
                }
                let pipes = embedded.clone();
                let client = Client::over(move || {
                    let pipes = pipes.clone();
                    async move { pipes.connect().await }
                });
                Ok(Self { client, embedded: Some(embedded), passing: None })
            }
        }
    }

    /// Opens a store for a plan, without creating it. If it does not exist, prints a warning and uses an empty store in a
    /// temporary directory.
    pub(crate) async fn open_to_plan(
        target: Target,
        connection: &ConnectOptions,
        format: Format,
    ) -> Result<Self, Error> {
        let missing = match &target {
            Target::Directory(directory) => directory.clone(),
            Target::Address(_) => return Self::open(target, connection, false).await,
        };
        match Self::open(target, connection, false).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let text =
                    format!("there is no store in {} yet; the plan assumes a new one", missing.display());
                failure::warn(&text, format);
                let passing = tempfile::Builder::new().prefix("lineate-plan-").tempdir()?;
                let store = passing.path().join("store");
                let mut session = Self::open(Target::Directory(store), connection, true).await?;
                session.passing = Some(passing);
                Ok(session)
            }
            opened => opened,
        }
    }

    /// The same session, whose client has a project of its own.
    pub(crate) fn in_project(self, project: Option<Name>) -> Self {
        Self { client: self.client.in_project(project), ..self }
    }

    /// The same session, whose requests may take as long as this, if it is set.
    pub(crate) fn with_timeout(self, timeout: Option<Duration>) -> Self {
        let client = match timeout {
            Some(timeout) => self.client.with_timeout(timeout),
            None => self.client,
        };
        Self { client, ..self }
    }

    /// The client.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The store, if it is in this process.
    pub(crate) fn embedded(&self) -> Option<&Embedded> {
        self.embedded.as_deref()
    }

    /// Closes the embedded store, if there is one.
    pub(crate) async fn close(self) -> Result<(), Error> {
        let Self { client, embedded, passing } = self;
        drop(client);
        if let Some(embedded) = embedded {
            embedded.close().await?;
        }
        if let Some(passing) = passing {
            passing.close()?;
        }
        Ok(())
    }
}

/// A setting of an embedded store, if the environment has it.
fn setting<T: std::str::FromStr<Err: std::fmt::Display>>(name: &str) -> Result<Option<T>, Error> {
    let Some(text) = std::env::var(name).ok().filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse().map(Some).map_err(|cause| Error::Usage(format!("invalid {name}=`{text}`: {cause}")))
}
