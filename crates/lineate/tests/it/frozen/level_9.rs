//! A program against version 0.9.0: it defines a view, which gets revision 4 or a later one. Never edit it.

use std::{error::Error, path::Path, sync::Arc};

use lineate_client::{
    Client,
    v1::{DefinitionFile, definition::Definition},
};
use lineate_server::{Embedded, SigningOptions};
use lineate_types::Revision;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DEFINITIONS: &str = "
project: shop
entities: [{name: customer, keys: [{name: customer, type: string}]}]
views: [{name: sales, entity: customer, event_time: sold_at, features: [{name: amount, type: int64}]}]
";

pub async fn main(directory: &Path) -> Result<()> {
    let signing = SigningOptions::default();
    let embedded = Arc::new(Embedded::open(directory.join("store"), true, &signing, None, None, |_| ()).await?);
    let pipes = embedded.clone();
    let client = Client::over(move || {
        let pipes = pipes.clone();
        async move { pipes.connect().await }
    });
    Box::pin(define(&client)).await?;
    drop(client);
    Ok(embedded.close().await?)
}

async fn define(client: &Client) -> Result<()> {
    let file = DefinitionFile { name: "shop.yaml".into(), yaml: DEFINITIONS.into(), ..Default::default() };
    client.apply(vec![file]).await?;
    let Some(Definition::View(view)) = client.describe("view:shop/sales").await?.definition else {
        return Err("it is not a view".into());
    };
    assert!(Revision::new(view.revision).ok_or("the revision is unknown")? > Revision::THIRD);
    Ok(())
}
