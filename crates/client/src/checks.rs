//! Checks, monitors and gates.

use lineate_proto::v1::{
    CheckReport, EvaluateModelRequest, Evaluation, ListChecksRequest, Progress, RunChecksRequest,
};

use crate::{Client, Result, Uploaded, change::Change, connect::service, work::follow};

impl Client {
    /// Runs checks now, and returns their results. A check that fails is no error.
    ///
    /// # Errors
    /// No check is about the node, or the server is unavailable.
    pub async fn run_checks(
        &self,
        mut request: RunChecksRequest,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<CheckReport> {
        match request.node.as_str() {
            "" => request.project = self.listed(&request.project),
            node if node.starts_with("source:") => {
                request.node = format!("source:{}", self.reference(node.trim_start_matches("source:")));
            }
            node if node.contains(':') => request.node = self.node(node),
            name => request.node = format!("check:{}", self.reference(name)),
        }
        let mut failures = self.retry().begin();
        loop {
            let mut checks = service!(self, checks_client::ChecksClient);
            match follow(checks.run(request.clone()), &mut on_progress).await {
                Ok(report) => return Ok(report),
                Err(error) => self.retry().pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    /// Returns the last result of each check, in one project, or in all if `project` is empty.
    ///
    /// # Errors
    /// The project does not exist, or the server is unavailable.
    pub async fn list_checks(&self, project: &str) -> Result<CheckReport> {
        self.retry()
            .read(|attempt| {
                let mut checks = service!(attempt, checks_client::ChecksClient);
                let request = ListChecksRequest { project: self.listed(project) };
                async move { checks.list(request).await }
            })
            .await
    }

    /// Stores the outputs of a model version on a test set, and returns the metrics that the server has computed. Fills in the upload of
    /// the request. Can be repeated.
    ///
    /// # Errors
    /// The outputs do not fit the test set, its uses are spent, or the server is unavailable.
    pub async fn evaluate_model(
        &self,
        mut request: EvaluateModelRequest,
        outputs: Uploaded,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Evaluation> {
        (request.model, request.outputs_name) = (self.reference(&request.model), outputs.source.name());
        let mut attempts = Change::new(self, "evaluate", &request)?.streamed().idempotent();
        let mut files = [outputs];
        loop {
            request.outputs_upload_id.clone_from(&files[0].upload_id);
            let mut models = service!(self, models_client::ModelsClient);
            match follow(models.evaluate(request.clone()), &mut on_progress).await {
                Ok(evaluation) => return Ok(evaluation),
                Err(error) => attempts.again(error, &mut files).await?,
            }
        }
    }
}
