//! The archive of an explanation: the evidence of its model, and a record that commits to it (`docs/formats/evidence.md`).
//!
//! An explanation is personal data, so the store keeps only a hash of it. The salt of that hash is in the archive alone.

use lineate_evidence::archive::{EXPLANATION, EXPLANATION_SALT, File};
use lineate_proto::v1::{EvidencePart, ExplainRequest};
use lineate_types::{Hash, NodeRef};
use uuid::Uuid;

use crate::{
    App, Result,
    ledger::{self, evidence},
    messages::parse,
    streams::Events,
};

/// The BLAKE3 context of the hash of an explanation.
const DOMAIN: &str = "lineate 2026 explanation v1";

/// Records the hash of an explanation, and streams the files of its archive.
///
/// # Errors
/// Those of [`super::of_request`], the caller is no auditor of the project, the model does not exist, a node runs an earlier release, or
/// there are too many heavy requests.
pub async fn archive(app: &App, request: &ExplainRequest) -> Result<Events<EvidencePart>> {
    app.require_audit(&super::project_of(app, request)?)?;
    let mut explanation = super::of_request(app, request).await?;
    // With a key from a feature, it can be the value of another person, which the model never got.
    explanation.features.iter_mut().for_each(|feature| feature.repeated = None);
    let wanted = app.own_node(&parse::node(&format!("model:{}", explanation.model))?)?;
    let model = app.records().resolve(&wanted)?;
    model.project.iter().try_for_each(|project| app.require_audit(project))?;
    let permit = app.heavy_permit_for(Some(explanation.project.clone()))?;
    let content = format!("{:#}\n", explanation.to_json()).into_bytes();
    let salt = [Uuid::new_v4(), Uuid::new_v4()].map(Uuid::into_bytes).concat();
    let hash = Hash::in_domain(DOMAIN, &[salt.as_slice(), content.as_slice()].concat());
    let record = app.node().records().record_explanation(app.principal(), model.id, hash).await?;
    let files = vec![
        File { name: EXPLANATION.to_owned(), content },
        File { name: EXPLANATION_SALT.to_owned(), content: format!("{}\n", hex::encode(salt)).into_bytes() },
    ];
    let (model, record) =
        (ledger::entry(app, &NodeRef::Id(model.id))?, ledger::entry(app, &NodeRef::Id(record))?);
    evidence::with_record(app, permit, model, record, request.fold, files).await
}
