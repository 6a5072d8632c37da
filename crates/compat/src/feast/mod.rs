//! What clients of Feast call: the routes of its feature server. [`offline`] is their offline store.
//!
//! - Names are mapped as the Feast plug-ins map them (`python/lineate/feast`), so a repository that uses them gets the same answers here.
//! - The routes are about the default project; below `/feast/PROJECT`, about that one.
//! - In a cluster, any node answers lookups.
//!
//! Deliberately absent: what Feast computes in Python, and its search for vectors.

mod lookup;
pub mod offline;
mod rows;
mod tags;
mod values;

use std::collections::BTreeSet;

use axum::{
    Json, Router,
    body::{Body, to_bytes},
    extract::Path,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};
use lineate_service::{App, Error, Result, blocking};
use lineate_types::{Name, limits};
use serde::de::DeserializeOwned;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::body_of;

/// Bytes of a refusal that are passed on. Those of this server are shorter.
const REFUSAL_BYTES: usize = 64 * 1024;
/// Digits of the hash in a name that would be too long.
const DIGITS: usize = 8;

/// The routes of Feast's feature server. Its `/health` is the probe of this one.
pub fn routes() -> Router<App> {
    Router::new()
        .route("/get-online-features", post(lookup::answer))
        .route("/push", post(rows::write))
        .route("/write-to-online-store", post(rows::write))
        .route("/feast/{project}/get-online-features", post(lookup::answer))
        .route("/feast/{project}/push", post(rows::write))
        .route("/feast/{project}/write-to-online-store", post(rows::write))
}

/// Explains a refusal as Feast's clients read it: a text in JSON, whose content is JSON, too. They fail on anything else.
pub async fn explain(response: Response) -> Response {
    let status = response.status();
    if status.is_success() {
        return response;
    }
    let class = match status {
        StatusCode::NOT_FOUND => "FeastObjectNotFoundException",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "FeastPermissionError",
        _ => "FeastError",
    };
    let why = to_bytes(response.into_body(), REFUSAL_BYTES).await.unwrap_or_default();
    let message = String::from_utf8_lossy(&why);
    let error = json!({"module": "feast.errors", "class": class, "message": message.trim_end()});
    (status, Json(error.to_string())).into_response()
}

/// Reads the body of a request, and parses it if it passes `check`.
///
/// # Errors
/// It is too large, or does not have the expected form.
async fn read<T: DeserializeOwned + Send + 'static>(
    headers: &HeaderMap,
    body: Body,
    check: fn(&[u8]) -> Result<()>,
) -> Result<T> {
    let body = body_of(headers, body, limits::MESSAGE_BYTES).await?;
    let parse = move || {
        check(&body)?;
        serde_json::from_slice(&body)
            .map_err(|cause| Error::Invalid(format!("the body is not what Feast sends: {cause}")))
    };
    blocking(parse).await
}

/// The project in the URL of a request.
fn project(path: Option<Path<String>>) -> Option<Name> {
    path.map(|Path(project)| name(&project))
}

/// The names of a view and of one of its features.
type ViewFeature = (Name, Name);

/// Reads features, `VIEW:FEATURE`. Returns the view and the name of each, and its name in the answer.
///
/// # Errors
/// One of them has another form, there are none or too many, or two have the same name in the answer.
pub(crate) fn features(sent: &[String], with_views: bool) -> Result<(Vec<ViewFeature>, Vec<String>)> {
    if sent.is_empty() || sent.len() > limits::FEATURES_PER_SERVICE {
        let (found, most) = (sent.len(), limits::FEATURES_PER_SERVICE);
        return Err(Error::Invalid(format!(
            "there are {found} features; name at least one and at most {most}, or a service"
        )));
    }
    let (mut features, mut shown) = (Vec::with_capacity(sent.len()), Vec::with_capacity(sent.len()));
    for text in sent {
        let (view, feature) = text
            .split_once(':')
            .ok_or_else(|| Error::Invalid(format!("`{text}` is not a feature; write VIEW:FEATURE")))?;
        features.push((name(view), name(feature)));
        shown.push(if with_views { format!("{view}__{feature}") } else { feature.to_owned() });
    }
    check_distinct(&shown)?;
    Ok((features, shown))
}

/// # Errors
/// Two features have the same name in the answer.
fn check_distinct(shown: &[String]) -> Result<()> {
    let mut known = BTreeSet::new();
    match shown.iter().find(|name| !known.insert(*name)) {
        None => Ok(()),
        Some(twice) => Err(Error::Invalid(format!(
            "two features would be `{twice}` in the answer; name each once, and set `full_feature_names` \
             if several views have it"
        ))),
    }
}

/// Maps a name as the Feast plug-ins do (`python/lineate/_names.py`): `Total Amount` becomes `total_amount`.
pub(crate) fn name(text: &str) -> Name {
    let mut words = String::new();
    for letter in text.chars().flat_map(char::to_lowercase) {
        match letter {
            'a'..='z' | '0'..='9' => words.push(letter),
            _ if words.is_empty() || words.ends_with('_') => {}
            _ => words.push('_'),
        }
    }
    if !words.starts_with(|first: char| first.is_ascii_lowercase()) {
        words.insert_str(0, "n_");
    }
    let mut name = words.trim_end_matches('_').to_owned();
    if name.len() > limits::NAME_BYTES {
        let [a, b, c, d, ..] = <[u8; 32]>::from(Sha256::digest(text.as_bytes()));
        name.truncate(limits::NAME_BYTES - DIGITS - 1);
        name = format!("{}_{:08x}", name.trim_end_matches('_'), u32::from_be_bytes([a, b, c, d]));
    }
    Name::new(name).expect("invariant: it has only letters, digits and single `_`, and begins with a letter")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LONG: &str = "Average number of trips that a driver made in the last 30 days, without weekends";
    const SHORTENED: &str = "average_number_of_trips_that_a_driver_made_in_the_last_a5837cda";

    #[test]
    fn names_are_those_of_the_plug_ins() {
        for (text, expected) in [
            ("driver_id", "driver_id"),
            ("Total  Amount", "total_amount"),
            ("customerId", "customerid"),
            ("__dummy_id", "dummy_id"),
            ("2026/report", "n_2026_report"),
            ("売上", "n"),
            (LONG, SHORTENED),
        ] {
            assert_eq!(name(text).as_str(), expected);
        }
    }

    #[test]
    fn two_views_can_have_a_feature_if_the_answer_names_them() {
        let sent = ["Drivers:rate", "cars:rate"].map(str::to_owned);
        assert!(features(&sent, false).is_err());
        let (found, shown) = features(&sent, true).expect("valid");
        assert_eq!(shown, ["Drivers__rate", "cars__rate"]);
        assert_eq!(found.first(), Some(&(name("drivers"), name("rate"))));
        for wrong in [vec![], vec!["rate".to_owned()], vec!["a:b".to_owned(); 2]] {
            assert!(features(&wrong, true).is_err(), "{wrong:?}");
        }
    }

    #[tokio::test]
    async fn a_refusal_is_text_in_json_and_an_answer_stays_as_it_is() {
        let refused = explain((StatusCode::NOT_FOUND, "no such view\n").into_response()).await;
        assert_eq!(refused.status(), StatusCode::NOT_FOUND);
        let body = to_bytes(refused.into_body(), REFUSAL_BYTES).await.expect("a body");
        let text: String = serde_json::from_slice(&body).expect("a text");
        let error: serde_json::Value = serde_json::from_str(&text).expect("an object");
        assert_eq!(error["class"], "FeastObjectNotFoundException");
        assert_eq!(error["message"], "no such view");
        let answered = explain("{}".into_response()).await;
        assert_eq!(to_bytes(answered.into_body(), REFUSAL_BYTES).await.expect("a body"), "{}");
    }

    proptest! {
        #[test]
        fn every_text_has_a_name(text in "\\PC*") {
            name(&text);
        }
    }
}
