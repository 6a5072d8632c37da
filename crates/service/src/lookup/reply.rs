//! What a reply says beside the features.

use bytes::Bytes;
use lineate_node::{FoundRows, LookupPlan, Moment, removed_rows};
use lineate_proto::v1::{GetFeaturesReply, get_features_reply::ViewAnswer};
use lineate_types::Notice;

use crate::{App, messages};

/// What a reply says of a lookup at a past time. Empty for a lookup of now.
pub struct PastLookup {
    mode: &'static str,
    notices: Vec<Notice>,
}

impl PastLookup {
    /// Describes a lookup at this time.
    pub fn new(app: &App, plan: &LookupPlan, time: &Moment) -> Self {
        let notices = time
            .past()
            .map(|at| removed_rows(&app.node().rows().read(), plan.service(), at))
            .unwrap_or_default();
        Self { mode: time.mode(), notices }
    }

    /// Adds the mode and the notices to a reply.
    pub fn add_to(self, reply: GetFeaturesReply) -> GetFeaturesReply {
        GetFeaturesReply { mode: self.mode.to_owned(), notices: messages::notices(self.notices), ..reply }
    }
}

/// Converts what was found to a message, without its features and [`PastLookup`].
pub fn without_features(plan: &LookupPlan, rows: &FoundRows<'_>, statuses: Vec<u8>) -> GetFeaturesReply {
    // A lookup has at most `LOOKUP_ENTITIES`, and a service at most some thousands of features.
    let number = |count: usize| u32::try_from(count).expect("invariant: an answer is far smaller than that");
    let returned = plan.views().enumerate().filter(|(_, (_, view))| !view.columns.is_empty());
    let views = returned.map(|(position, (name, view))| ViewAnswer {
        alias: view.alias.as_str().to_owned(),
        view: name.to_owned(),
        columns: view.columns.iter().map(|column| number(*column)).collect(),
        event_times_us: (0..rows.entities())
            .map(|entity| rows.event_time(position, entity).map_or(0, |time| time.0))
            .collect(),
    });
    GetFeaturesReply {
        service: plan.name().to_owned(),
        as_of_us: rows.as_of().0,
        features: Bytes::new(),
        statuses: statuses.into(),
        views: views.collect(),
        entities: number(rows.entities()),
        read_point_us: rows.read_point().0,
        schema_id: plan.schema_id(),
        mode: String::new(),
        notices: Vec::new(),
        nodes: None,
    }
}
