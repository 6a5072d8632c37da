//! Definitions.

use lineate_proto::v1::{
    ApplyRequest, CatalogListing, DefaultProject, Definition, DefinitionFile, DescribeRequest,
    ListCatalogRequest, Plan, Progress, SearchReply, SearchRequest, SetDefaultProjectRequest,
};

use crate::{
    Client, Result,
    change::Change,
    connect::service,
    work::{follow, follow_again},
};

/// What a caller chooses about applying definitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ApplyOptions {
    /// Whether it agrees to upgrades that copy a history or can change a present lookup.
    pub upgrade: bool,
    /// Whether a version with a new history is used at once, without the rows of the version before it.
    pub empty: bool,
}

impl Client {
    /// Compares definitions with the store, without applying them.
    ///
    /// # Errors
    /// A file is not valid, or the server is unavailable.
    pub async fn plan(&self, files: Vec<DefinitionFile>) -> Result<Plan> {
        let request = ApplyRequest { files, plan_only: true, ..ApplyRequest::default() };
        self.retry()
            .read(|attempt| {
                let (mut catalog, request) =
                    (service!(attempt, catalog_client::CatalogClient), request.clone());
                async move { catalog.apply(request).await }
            })
            .await
    }

    /// Like [`Self::plan`], but reports progress, and can take any time.
    ///
    /// # Errors
    /// Those of [`Self::plan`].
    pub async fn plan_with_progress(
        &self,
        files: Vec<DefinitionFile>,
        ApplyOptions { upgrade, empty }: ApplyOptions,
        on_progress: impl FnMut(Progress),
    ) -> Result<Plan> {
        let call = || {
            let mut catalog = service!(self, catalog_client::CatalogClient);
            let request = ApplyRequest {
                files: files.clone(),
                plan_only: true,
                upgrade,
                empty,
                ..ApplyRequest::default()
            };
            async move { catalog.plan_with_progress(request).await }
        };
        follow_again(&self.retry(), call, on_progress).await
    }

    /// Applies definitions as one change and returns what changed.
    ///
    /// # Errors
    /// A file is not valid, the server is unavailable, or live services would answer differently: that takes
    /// [`Self::apply_with_progress`].
    pub async fn apply(&self, files: Vec<DefinitionFile>) -> Result<Plan> {
        let request = ApplyRequest { files, ..ApplyRequest::default() };
        Change::new(self, "apply", &request)?
            .send(|attempt, position| {
                let mut catalog = service!(attempt, catalog_client::CatalogClient);
                let request = ApplyRequest { position, ..request.clone() };
                async move { catalog.apply(request).await }
            })
            .await
    }

    /// Like [`Self::apply`]. If the plan is given as `confirmed`, live services may answer differently because of it. Reports progress, and
    /// can take any time: new versions and aggregates by a second key wait for copies of their rows.
    ///
    /// # Errors
    /// Those of [`Self::apply`], or the definitions in the store changed since the plan was made.
    pub async fn apply_with_progress(
        &self,
        files: Vec<DefinitionFile>,
        confirmed: Option<&Plan>,
        ApplyOptions { upgrade, empty }: ApplyOptions,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Plan> {
        let confirmed_version = confirmed.map(|plan| plan.catalog_version);
        let mut request =
            ApplyRequest { files, confirmed_version, upgrade, empty, ..ApplyRequest::default() };
        let mut change = Change::new(self, "apply", &request)?.streamed();
        loop {
            request.position = change.position().await?;
            let mut catalog = service!(self, catalog_client::CatalogClient);
            match follow(catalog.apply_with_progress(request.clone()), &mut on_progress).await {
                Ok(plan) => return Ok(plan),
                Err(error) => change.again(error, &mut []).await?,
            }
        }
    }

    /// Lists the definitions of a project, or of all projects if `project` is empty.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn list_definitions(&self, project: &str) -> Result<CatalogListing> {
        self.retry()
            .read(|attempt| {
                let mut catalog = service!(attempt, catalog_client::CatalogClient);
                let request = ListCatalogRequest { project: self.listed(project) };
                async move { catalog.list(request).await }
            })
            .await
    }

    /// Finds views, features, services, training sets and models by name, description, tag and owner. Without a project in the request,
    /// that of this client is searched, or all if it has none.
    ///
    /// # Errors
    /// The request is invalid, or the server is unavailable.
    pub async fn search(&self, request: SearchRequest) -> Result<SearchReply> {
        self.retry()
            .read(|attempt| {
                let mut catalog = service!(attempt, catalog_client::CatalogClient);
                let request = SearchRequest { project: self.listed(&request.project), ..request.clone() };
                async move { catalog.search(request).await }
            })
            .await
    }

    /// Describes `view:…`, `service:…` or `entity:…`.
    ///
    /// # Errors
    /// The node does not exist, or the server is unavailable.
    pub async fn describe(&self, node: &str) -> Result<Definition> {
        self.describe_column(node, "").await
    }

    /// Returns a definition file, in JSON, with all definitions of a project. If `project` is empty, it is that of this client, or else
    /// the default one.
    ///
    /// # Errors
    /// The project does not exist, or the server is unavailable.
    pub async fn export_project(&self, project: &str) -> Result<String> {
        Ok(self.describe(&format!("project:{}", self.listed(project))).await?.document)
    }

    /// Describes a view, and what one of its keys or features depends on.
    ///
    /// # Errors
    /// The view or the column does not exist, or the server is unavailable.
    pub async fn describe_column(&self, node: &str, column: &str) -> Result<Definition> {
        self.retry()
            .read(|attempt| {
                let mut catalog = service!(attempt, catalog_client::CatalogClient);
                let request = DescribeRequest { node: self.node(node), trace_column: column.to_owned() };
                async move { catalog.describe(request).await }
            })
            .await
    }

    /// Chooses the project of names that are written without one, for every client that has none of its own.
    ///
    /// # Errors
    /// There is no such project, or the server is unavailable.
    pub async fn set_default_project(&self, project: &str) -> Result<DefaultProject> {
        let request = SetDefaultProjectRequest { project: project.to_owned(), position: None };
        let change = Change::new(self, "default project", &request)?;
        change
            .send(|attempt, position| {
                let mut catalog = service!(attempt, catalog_client::CatalogClient);
                let request = SetDefaultProjectRequest { position, ..request.clone() };
                async move { catalog.set_default_project(request).await }
            })
            .await
    }
}
