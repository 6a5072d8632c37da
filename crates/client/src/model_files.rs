//! Downloads the files of models. If the server goes away, the next node sends the file from its start, and what was received is skipped.

use bytes::Bytes;
use lineate_proto::v1::{DownloadModelFileEvent, DownloadModelFileRequest, Model, ShowModelRequest};
use lineate_types::{Hash, Hasher};

use crate::{Client, Error, Result, connect::service, live::Live, retry::Failures};

/// The content of one file of a model.
pub struct ModelDownload {
    client: Client,
    request: DownloadModelFileRequest,
    /// The recorded size and BLAKE3 hash.
    expected: (u64, String),
    /// `None` if the file must be asked for again.
    events: Option<Live<DownloadModelFileEvent>>,
    hasher: Hasher,
    received: u64,
    /// Bytes that were already received, and are skipped when they are sent again.
    repeated: u64,
    failures: Failures,
}

impl Client {
    /// Shows one version of a model: `[project/]name`, with `@vN` or `@ALIAS` unless it is the newest one.
    ///
    /// # Errors
    /// The model does not exist, or the server is unavailable.
    pub async fn show_model(&self, model: &str) -> Result<Model> {
        let model = self.reference(model.strip_prefix("model:").unwrap_or(model));
        self.retry()
            .read(|attempt| {
                let mut models = service!(attempt, models_client::ModelsClient);
                let request = ShowModelRequest { model: model.clone() };
                async move { models.show(request).await }
            })
            .await
    }

    /// Returns the download of one of [`Model::files`]. It begins with the first call of [`ModelDownload::next`].
    pub fn download_model_file(&self, model: &Model, path: &str) -> ModelDownload {
        let file = model.files.iter().find(|file| file.path == path);
        // With its version, so that a later one is never mixed in.
        let model = format!("{}/{}@v{}", model.project, model.name, model.version);
        ModelDownload {
            client: self.clone(),
            request: DownloadModelFileRequest { model, path: path.to_owned() },
            expected: file.map(|file| (file.bytes, file.blake3.clone())).unwrap_or_default(),
            events: None,
            hasher: Hasher::new(),
            received: 0,
            repeated: 0,
            failures: self.retry().begin(),
        }
    }
}

impl ModelDownload {
    /// The next bytes; `None` at the end, if the whole file has its recorded hash.
    ///
    /// # Errors
    /// The store does not have the file, it is damaged, or no server can be reached.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            match self.receive().await {
                Ok(None) if self.is_whole() => return Ok(None),
                Ok(None) => return Err(self.damaged()),
                Ok(Some(mut data)) => {
                    let again = usize::try_from(self.repeated).unwrap_or(usize::MAX).min(data.len());
                    let new = data.split_off(again);
                    self.repeated -= again as u64;
                    self.received += new.len() as u64;
                    if self.received > self.expected.0 {
                        return Err(self.damaged());
                    }
                    if !new.is_empty() {
                        self.hasher.update(&new);
                        self.failures.forget();
                        return Ok(Some(new));
                    }
                }
                Err(error) => {
                    self.events = None;
                    self.client.retry().pause_or_fail(&mut self.failures, error).await?;
                }
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Bytes>> {
        if self.events.is_none() {
            let mut models = service!(self.client, models_client::ModelsClient);
            self.events = Some(Live::begin(models.download_file(self.request.clone())).await?);
            self.repeated = self.received;
        }
        let Some(events) = &mut self.events else { return Ok(None) };
        Ok(events.next().await?.map(|event| event.data))
    }

    fn is_whole(&self) -> bool {
        (self.received, Hash::finish(&self.hasher).to_string()) == self.expected
    }

    fn damaged(&self) -> Error {
        let DownloadModelFileRequest { model, path } = &self.request;
        Error::answer(format!("file `{path}` of model {model} does not have its recorded hash"))
    }
}
