//! `lineate access share`, `unshare` and `shares`.

use clap::Args;
use lineate_client::{
    Client,
    v1::{ShareListing, SharedView, UnshareReply},
};
use serde_json::{Value, json};

use crate::{
    error::Error,
    output::{
        Output, Page, Report,
        table::{Side, Table},
    },
};

pub(super) const EXAMPLES: &str = "\
Examples:
  lineate access share crm/profile --with fraud --features tenure,segment
  lineate access unshare crm/profile --with fraud --plan
  lineate access unshare crm/profile --with fraud --features segment

A service of fraud selects a shared feature as crm/profile.tenure.";

#[derive(Debug, Args)]
pub(crate) struct Share {
    /// The view, such as crm/profile
    #[arg(value_name = "VIEW")]
    view: String,
    /// The project whose services may select the features
    #[arg(long, value_name = "PROJECT")]
    with: String,
    /// The features to add to the share, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', required = true)]
    features: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Unshare {
    /// The view, such as crm/profile
    #[arg(value_name = "VIEW")]
    view: String,
    /// The project that loses the features
    #[arg(long, value_name = "PROJECT")]
    with: String,
    /// The features to revoke, separated by commas [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    features: Vec<String>,
    /// Show what would be affected, and change nothing
    #[arg(long)]
    pub(super) plan: bool,
}

pub(super) async fn share(arguments: Share, client: &Client, output: &mut Output) -> Result<(), Error> {
    let Share { view, with, features } = arguments;
    output.report(&client.share(&view, &with, &features).await?)?;
    Ok(())
}

pub(super) async fn unshare(arguments: Unshare, client: &Client, output: &mut Output) -> Result<(), Error> {
    let Unshare { view, with, features, plan } = arguments;
    let reply = if plan {
        client.plan_unshare(&view, &with, &features).await?
    } else {
        client.unshare(&view, &with, &features).await?
    };
    output.report(&reply)?;
    Ok(())
}

impl Report for SharedView {
    fn text(&self, page: &mut Page) {
        page.verdict(
            true,
            &format!("{} is shared with {}", self.view, self.consumer),
            &self.features.join(", "),
        );
    }

    fn json(&self) -> Value {
        json!({"view": self.view, "with": self.consumer, "features": self.features})
    }
}

impl Report for UnshareReply {
    fn text(&self, page: &mut Page) {
        let SharedView { view, consumer, features } = self.remaining.clone().unwrap_or_default();
        let left =
            if features.is_empty() { "nothing".to_owned() } else { format!("only {}", features.join(", ")) };
        if self.applied {
            page.verdict(true, &format!("{view} shares {left} with {consumer}"), "");
        } else {
            page.line(&format!("{view} would share {left} with {consumer}"));
        }
        page.facts([
            ("refused services", self.services.join(", ")),
            ("their live models", self.models.join(", ")),
            ("kept training sets", self.datasets.join(", ")),
        ]);
    }

    fn json(&self) -> Value {
        let SharedView { view, consumer, features } = self.remaining.clone().unwrap_or_default();
        json!({
            "view": view,
            "with": consumer,
            "features": features,
            "services": self.services,
            "models": self.models,
            "datasets": self.datasets,
            "applied": self.applied,
        })
    }
}

impl Report for ShareListing {
    fn text(&self, page: &mut Page) {
        if self.shares.is_empty() {
            page.line("nothing is shared; see `lineate access share --help`");
            return;
        }
        let mut table = Table::new([("VIEW", Side::Left), ("WITH", Side::Left), ("FEATURES", Side::Left)]);
        for SharedView { view, consumer, features } in &self.shares {
            table.row([view.clone(), consumer.clone(), features.join(", ")]);
        }
        page.table(&table);
    }

    fn json(&self) -> Value {
        json!({"shares": self.shares.iter().map(Report::json).collect::<Vec<_>>()})
    }
}
