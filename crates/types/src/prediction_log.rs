//! The columns by which a view is known as a log of predictions. They are a stored format: logs of earlier releases have them, too.

use crate::{DataType, Feature, ViewDefinition};

/// The key.
pub const KEY: &str = "prediction_id";
/// The event time.
pub const TIME: &str = "as_of";
/// The version of the model.
pub const MODEL: &str = "model";
/// The version of the service.
pub const SERVICE: &str = "service";

/// Returns the column that names the service of each row, if the view is a log of predictions.
pub fn service_column(view: &ViewDefinition) -> Option<&Feature> {
    let text =
        |name| view.feature(name).map(|(_, found)| found).filter(|found| found.data_type == DataType::String);
    let has_key = matches!(view.keys.as_slice(), [key] if key.name.as_str() == KEY);
    text(SERVICE).filter(|_| has_key && view.event_time.as_str() == TIME && text(MODEL).is_some())
}
