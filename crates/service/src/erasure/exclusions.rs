//! Erasures that keep their keys out, and the admissions that end this.

use lineate_node::api::ErasureTerm;
use lineate_proto::v1::{
    Admission, AdmitRequest, EraseRowsEvent, EraseRowsRequest, ScheduleErasureRequest, ScheduledErasure,
};

use super::{rows, sweeps};
use crate::{
    App, Error, Result,
    messages::{self, parse},
    streams::Events,
};

/// Like [`rows::erase`], and keeps the keys out until they are admitted.
///
/// # Errors
/// Those of [`rows::erase`].
pub fn erase(app: &App, request: EraseRowsRequest) -> Result<Events<EraseRowsEvent>> {
    rows::erase_with_term(app, request, ErasureTerm::ForGood)
}

/// Like [`sweeps::schedule`], and keeps the keys out from their sweep until they are admitted.
///
/// # Errors
/// Those of [`sweeps::schedule`].
pub async fn schedule(app: &App, request: ScheduleErasureRequest) -> Result<ScheduledErasure> {
    sweeps::schedule_with_term(app, request, ErasureTerm::ForGood).await
}

/// Lets new rows of keys in again that were erased for good.
///
/// # Errors
/// An entity does not exist, a value is not a key of it, a key is not kept out, or the caller may not erase in its project.
pub async fn admit(app: &App, request: AdmitRequest) -> Result<Admission> {
    let AdmitRequest { entities, order, position } = request;
    let keys = rows::keys_of(app, &entities, |project| app.check_project(project))?;
    if order.is_empty() {
        return Err(Error::Invalid("the order or the reason for the admission is missing".into()));
    }
    let requester = parse::requester(app.principal(), position)?;
    let record = app.node().erasures().admit(&requester, &keys, &order).await?;
    Ok(Admission {
        record: record.to_string(),
        keys: keys.values().map(|keys| keys.len() as u64).sum(),
        checkpoint: Some(messages::newest_checkpoint(app.node().meta().read().ledger())),
    })
}
