//! The live models that read the rows of a load.

use lineate_client::v1::LiveModel;
use serde_json::{Value, json};

use super::{
    Page,
    table::{Side, Table},
};

/// Adds a table of the models, if there are any.
pub(crate) fn text(page: &mut Page, models: &[LiveModel]) {
    if models.is_empty() {
        return;
    }
    let mut table = Table::new([("LIVE MODEL", Side::Left), ("ALIAS", Side::Left), ("READS", Side::Left)]);
    for LiveModel { model, aliases, views } in models {
        table.row([model.clone(), aliases.join(", "), views.join(", ")]);
    }
    page.gap();
    page.table(&table);
}

/// The models for programs.
pub(crate) fn documents(models: &[LiveModel]) -> Vec<Value> {
    let document =
        |live: &LiveModel| json!({"model": live.model, "aliases": live.aliases, "views": live.views});
    models.iter().map(document).collect()
}
