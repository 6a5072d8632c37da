//! Opens a bucket by its URL. Credentials come from the environment, as other programs use it: variables, or the role of the machine.
//!
//! A URL never carries credentials, so it can be printed and recorded. What follows the bucket is the key as it is: nothing is decoded.

mod connector;
mod single_deletes;

use std::{collections::BTreeMap, str::FromStr, sync::Arc, time::Duration};

use object_store::{
    BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::GoogleCloudStorageBuilder,
    path::Path,
};

use self::{connector::Connector, single_deletes::SingleDeletes};

const SCHEMES: [&str; 3] = ["s3", "az", "gs"];
/// The pauses add up to between 4 and 16 seconds. The time limit is above that of one request, so that a stalled one is repeated, too.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(500),
        max_backoff: Duration::from_secs(2),
        base: 2.0,
    },
    max_retries: 8,
    retry_timeout: Duration::from_secs(45),
};

/// Whether the text begins with `s3://`, `az://` or `gs://`, in any case.
pub fn is_url(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(scheme, _)| SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known)))
}

/// Checks a URL as [`open`] does. It can be printed then.
///
/// # Errors
/// It is not one of an object store, or has credentials.
pub fn check(url: &str) -> Result<(), String> {
    let is_valid = is_url(url) && split(url).is_some_and(|(_, _, key)| Path::parse(key).is_ok());
    if is_valid { Ok(()) } else { Err(not_a_place(url)) }
}

/// Prepares a client of the bucket, and returns it with the key or prefix that the URL names. Requests nothing yet.
///
/// `options` are configuration keys of `object_store`. They override the environment.
///
/// # Errors
/// The URL is not one of an object store or has credentials, an option is unknown, or the settings are incomplete. The message contains
/// neither credentials nor the values of options.
pub fn open(url: &str, options: &BTreeMap<String, String>) -> Result<(Arc<dyn ObjectStore>, Path), String> {
    let (scheme, bucket, key) = split(url).ok_or_else(|| not_a_place(url))?;
    let path = Path::parse(key).map_err(|_| not_a_place(url))?;
    let built = match scheme.to_ascii_lowercase().as_str() {
        "s3" => {
            let builder = configured(AmazonS3Builder::from_env(), AmazonS3Builder::with_config, options)?;
            let value = |key: AmazonS3ConfigKey| builder.get_config_value(&key);
            let endpoint = value(AmazonS3ConfigKey::S3Endpoint).or(value(AmazonS3ConfigKey::Endpoint));
            check_http(
                endpoint,
                value(AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp)),
                "AWS_ALLOW_HTTP",
            )?;
            let builder = builder.with_bucket_name(bucket).with_retry(RETRIES).with_http_connector(Connector);
            SingleDeletes::new(builder).map(shared)
        }
        "az" => {
            let builder =
                configured(MicrosoftAzureBuilder::from_env(), MicrosoftAzureBuilder::with_config, options)?;
            let value = |key: AzureConfigKey| builder.get_config_value(&key);
            // The emulator has an address of its own, and needs no TLS.
            let endpoint =
                value(AzureConfigKey::Endpoint).filter(|_| is_off(value(AzureConfigKey::UseEmulator)));
            check_http(
                endpoint,
                value(AzureConfigKey::Client(ClientConfigKey::AllowHttp)),
                "AZURE_ALLOW_HTTP",
            )?;
            builder
                .with_container_name(bucket)
                .with_retry(RETRIES)
                .with_http_connector(Connector)
                .build()
                .map(shared)
        }
        "gs" => configured(
            // Deleting together needs the JSON API. An emulator or a gateway may have only the XML API, which all other requests use.
            GoogleCloudStorageBuilder::from_env().with_disable_bulk_delete(true),
            GoogleCloudStorageBuilder::with_config,
            options,
        )?
        .with_bucket_name(bucket)
        .with_retry(RETRIES)
        .with_http_connector(Connector)
        .build()
        .map(shared),
        _ => return Err(not_a_place(url)),
    };
    built.map(|store| (store, path)).map_err(|cause| unusable(&cause, options))
}

/// A message of the client with only the code of a response. The rest can repeat the request, with its access key and session token.
pub fn without_response(message: &str) -> String {
    let Some(start) = ["<?xml", "<Error"].iter().filter_map(|tag| message.find(tag)).min() else {
        return message.to_owned();
    };
    let (before, response) = message.split_at(start);
    let code = response.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    format!("{before}{}", code.map_or("", |(code, _)| code))
}

/// Whether a message of the client says that a right is missing. The client has no variant for a refused request for credentials or for deletions.
pub fn is_denied(message: &str) -> bool {
    ["status code: 401", "status code: 403"].iter().any(|status| message.contains(status))
}

/// The scheme, the bucket and the key. `None` if a part is missing, or the URL has a user or a query.
fn split(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, place) = url.split_once("://")?;
    let (bucket, key) = place.split_once('/').unwrap_or((place, ""));
    // A password can contain a slash.
    let has_user = bucket.contains('@') || (bucket.contains(':') && key.contains('@'));
    // Another `?` is a wildcard.
    let has_query =
        key.split('/').any(|part| part.split_once('?').is_some_and(|(_, rest)| rest.contains('=')));
    (!bucket.is_empty() && !bucket.contains(['?', '#']) && !has_user && !has_query)
        .then_some((scheme, bucket, key))
}

fn configured<Builder, Key: FromStr>(
    builder: Builder,
    with_config: fn(Builder, Key, String) -> Builder,
    options: &BTreeMap<String, String>,
) -> Result<Builder, String> {
    options.iter().try_fold(builder, |builder, (name, value)| match name.to_ascii_lowercase().parse() {
        Ok(key) => Ok(with_config(builder, key, value.clone())),
        Err(_) => Err(format!("`{name}` is not an option of this kind of object store")),
    })
}

/// Refuses an endpoint without TLS unless that is allowed. Each request would fail with an error that does not say why.
fn check_http(endpoint: Option<String>, allow_http: Option<String>, variable: &str) -> Result<(), String> {
    if endpoint.is_some_and(|endpoint| endpoint.to_ascii_lowercase().starts_with("http://"))
        && is_off(allow_http)
    {
        return Err(format!(
            "the endpoint of the object store has no TLS; to use it anyway, set `{variable}=true` in the environment, or `allow_http` in \
             the `options` of a connection"
        ));
    }
    Ok(())
}

/// Whether `object_store` reads a setting as false. It refuses what is no boolean.
fn is_off(setting: Option<String>) -> bool {
    setting.is_none_or(|setting| {
        ["false", "0", "off", "no", "n"].iter().any(|no| setting.eq_ignore_ascii_case(no))
    })
}

fn shared(store: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(store)
}

fn not_a_place(url: &str) -> String {
    // Without credentials.
    let after_user = url.rsplit('@').next().unwrap_or_default();
    let is_in_query = url.find('?').is_some_and(|query| url[query..].contains('@'));
    let shown = if is_in_query { "…" } else { after_user.split(['?', '#']).next().unwrap_or_default() };
    format!(
        "`{shown}` is not a place in an object store; write s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX, and give \
         credentials in the environment"
    )
}

fn unusable(cause: &object_store::Error, options: &BTreeMap<String, String>) -> String {
    if options.is_empty() {
        return format!("the environment has no usable object store: {cause}");
    }
    // The longest first, since one value can be part of another.
    let mut values: Vec<&str> =
        options.values().map(String::as_str).filter(|value| !value.is_empty()).collect();
    values.sort_by_key(|value| std::cmp::Reverse(value.len()));
    let cause = values.into_iter().fold(cause.to_string(), |text, value| text.replace(value, "…"));
    format!("the options and the environment give no usable object store: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(url: &str, options: &[(&str, &str)]) -> Result<String, String> {
        let options = options.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        open(url, &options).map(|(_, path)| path.to_string())
    }

    #[test]
    fn the_key_is_what_follows_the_bucket() {
        for (url, expected) in
            [("s3://b", ""), ("S3://b/a/", "a"), ("s3://b/u=a@b%2F/?#.csv", "u=a@b%2F/?#.csv")]
        {
            assert_eq!(key(url, &[]).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn other_places_are_refused_without_the_credentials_in_them() {
        for url in [
            "b/a",
            "s3://",
            "ftp://b/a",
            "s3://b/a/../c",
            "s3://key:secret@b/a",
            "s3://key:secret/secret@b/a",
            "s3://key:secret?secret@b/a",
            "az://c/a?sig=secret",
            "az://c/a?sig=a@secret",
        ] {
            let error = key(url, &[]).expect_err(url);
            assert!(error.contains("s3://BUCKET/PREFIX") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn an_endpoint_without_tls_names_the_variable_that_allows_it() {
        let with =
            |allowed| key("s3://b", &[("aws_endpoint_url_s3", "http://127.0.0.1"), ("allow_http", allowed)]);
        assert!(with("false").expect_err("is refused").contains("AWS_ALLOW_HTTP=true"));
        assert_eq!(with("true").as_deref(), Ok(""));
    }

    #[test]
    fn wrong_options_are_refused_without_their_values() {
        let unknown = key("s3://b", &[("colour", "secret")]).expect_err("is unknown");
        assert_eq!(unknown, "`colour` is not an option of this kind of object store");
        let wrong = key("s3://b", &[("allow_http", "secret")]).expect_err("is no boolean");
        assert!(wrong.contains("boolean") && !wrong.contains("secret"), "{wrong}");
    }
}
