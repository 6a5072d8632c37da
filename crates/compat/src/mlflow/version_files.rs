//! The files that a version of a model was registered with, as artifacts below `lineate-models/NAME/VERSION`. They cannot be written.

use bytes::Bytes;
use lineate_ledger::document::ArtifactFile;
use lineate_service::{Result, blocking, model_files, streams::Events};
use lineate_types::Name;

use super::scope::Scope;

/// The directory of all versions. Those of experiments are numbers.
const ROOT: &str = "lineate-models";

/// A file or directory of a version.
pub(super) struct VersionPath {
    /// The version, `NAME@vN`.
    model: String,
    /// The path inside the model; empty for all of it.
    inside: String,
}

/// The directory of a version.
pub(super) fn directory(model: &Name, version: u32) -> String {
    format!("{ROOT}/{model}/{version}")
}

impl VersionPath {
    /// Parses the path of an artifact; `None` if it is not one of a version.
    pub(super) fn of(path: &str) -> Option<Self> {
        let mut parts = path.strip_prefix(ROOT)?.strip_prefix('/')?.splitn(3, '/');
        let (name, version) = (Name::new(parts.next()?).ok()?, parts.next()?.parse::<u32>().ok()?);
        Some(Self {
            model: format!("{name}@v{version}"),
            inside: parts.next().unwrap_or_default().to_owned(),
        })
    }

    /// The files in and below this directory, with their paths relative to it.
    ///
    /// # Errors
    /// There is no such version, or the store has no files of it.
    pub(super) async fn files(&self, app: &Scope) -> Result<Vec<ArtifactFile>> {
        let (model, app) = (self.reference(app)?, app.clone());
        let files = blocking(move || model_files::list(&app, &model)).await?;
        let prefix = if self.inside.is_empty() { String::new() } else { format!("{}/", self.inside) };
        let relative = |file: ArtifactFile| {
            let path = file.path.strip_prefix(&prefix)?.to_owned();
            Some(ArtifactFile { path, ..file })
        };
        Ok(files.into_iter().filter_map(relative).collect())
    }

    /// A file in this directory.
    pub(super) fn join(&self, path: &str) -> Self {
        let inside = format!("{}/{path}", self.inside).trim_start_matches('/').to_owned();
        Self { model: self.model.clone(), inside }
    }

    /// The content of this file. It ends with an error unless it has the recorded hash.
    ///
    /// # Errors
    /// There is no such file.
    pub(super) async fn read(self, app: &Scope) -> Result<Events<Bytes>> {
        model_files::read(app, self.reference(app)?, self.inside).await
    }

    fn reference(&self, app: &Scope) -> Result<String> {
        let project = app.existing_project()?.map(|project| format!("{project}/"));
        Ok(format!("{}{}", project.unwrap_or_default(), self.model))
    }
}
