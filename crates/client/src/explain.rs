//! What predictions depend on.

use futures::Stream;
use lineate_proto::v1::{
    ChangedPredictionsPart, ExplainRequest, Progress, RecallPredictionsRequest, RecalledPredictions,
};

use crate::{Client, Result, connect::service, ledger::files_of, live::Live};

impl Client {
    /// Explains a logged prediction, and returns the JSON that `lineate explain` prints. `model` is the name of its model, which is only
    /// needed if several have logged the id.
    ///
    /// # Errors
    /// No log has the prediction, or the server is unavailable.
    pub async fn explain(&self, prediction_id: &str, model: Option<&str>) -> Result<String> {
        self.retry()
            .read(|attempt| {
                let mut explanations = service!(attempt, explanations_client::ExplanationsClient);
                let request = self.explain_request(prediction_id, model);
                async move { explanations.explain(request).await }
            })
            .await
            .map(|reply| reply.json)
    }

    /// Records the hash of an explanation in the ledger, and returns the files of its archive with their names. A retry records another one.
    /// The archive has [folded evidence](Self::folded_evidence).
    ///
    /// # Errors
    /// Those of [`Self::explain`], or the caller lacks the role `audit`.
    pub async fn explanation_archive(
        &self,
        prediction_id: &str,
        model: Option<&str>,
        on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let request = ExplainRequest { fold: true, ..self.explain_request(prediction_id, model) };
        self.archive_with_retries(request, on_progress).await
    }

    async fn archive_with_retries(
        &self,
        request: ExplainRequest,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Vec<(String, Vec<u8>)>> {
        let retry = self.retry();
        let mut failures = retry.begin();
        loop {
            let mut explanations = service!(self, explanations_client::ExplanationsClient);
            let files = match Live::begin(explanations.archive(request.clone())).await {
                Ok(parts) => files_of(parts, &mut on_progress).await,
                Err(error) => Err(error),
            };
            match files {
                Ok(files) => return Ok(files),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    /// Streams the predictions that depend on the rows of some nodes: loads, seals, or views since a time. The last message has a summary.
    ///
    /// # Errors
    /// A node has no rows, or the server is unavailable. The stream is not resumed if it fails.
    pub async fn recall_predictions(
        &self,
        nodes: &[&str],
        since_us: Option<i64>,
    ) -> Result<impl Stream<Item = Result<RecalledPredictions>> + use<>> {
        let request = self.recall_request(nodes, since_us);
        let retry = self.retry();
        let mut failures = retry.begin();
        loop {
            let mut explanations = service!(self, explanations_client::ExplanationsClient);
            match Live::begin(explanations.recall_predictions(request.clone())).await {
                Ok(parts) => return Ok(parts.into_stream()),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    /// Streams the table of the predictions whose values would have been different without some rows. The last message has a summary.
    ///
    /// # Errors
    /// Those of [`Self::recall_predictions`].
    pub async fn changed_predictions(
        &self,
        nodes: &[&str],
        since_us: Option<i64>,
    ) -> Result<impl Stream<Item = Result<ChangedPredictionsPart>> + use<>> {
        let request = self.recall_request(nodes, since_us);
        let retry = self.retry();
        let mut failures = retry.begin();
        loop {
            let mut explanations = service!(self, explanations_client::ExplanationsClient);
            match Live::begin(explanations.changed_predictions(request.clone())).await {
                Ok(parts) => return Ok(parts.into_stream()),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    fn recall_request(&self, nodes: &[&str], since_us: Option<i64>) -> RecallPredictionsRequest {
        let nodes = nodes.iter().map(|node| self.node(node)).collect();
        RecallPredictionsRequest { node: String::new(), since_us, nodes }
    }

    fn explain_request(&self, prediction_id: &str, model: Option<&str>) -> ExplainRequest {
        let model = model.unwrap_or_default();
        let named = model.trim_start_matches("model:").split_once('/').map_or("", |(project, _)| project);
        ExplainRequest {
            prediction_id: prediction_id.to_owned(),
            project: self.listed(named),
            model: model.to_owned(),
            fold: false,
        }
    }
}
