//! The connection to a collector of OTLP, in plain text or over TLS.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hyper_util::rt::TokioIo;
use lineate_tls::{Connector, Identity};
use opentelemetry_otlp::OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT;
use tonic::transport::{Channel, Endpoint, Uri};

use super::variables::Signal;

/// The authorities of macOS, which `openssl_probe` does not look for.
const MACOS_AUTHORITIES: &str = "/etc/ssl/cert.pem";
const HTTPS_PORT: u16 = 443;

/// A channel that connects with the first export. Must be called in the runtime that the exporter runs on.
///
/// # Errors
/// Why the address or the files for TLS cannot be used. It does not repeat the address, which can be a secret.
pub(super) fn channel(signal: Signal, address: &str) -> Result<Channel, String> {
    let millis = signal.option("TIMEOUT").and_then(|set| set.value.parse().ok());
    let timeout = millis.map_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Duration::from_millis);
    let is_insecure = signal.option("INSECURE").is_some_and(|set| set.has("true"));
    let (scheme, rest) = match address.split_once("://") {
        Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
        None => (if is_insecure { "http" } else { "https" }.to_owned(), address),
    };
    let wrong = || "it is not an address; write it like http://host:4317 or https://host:4317".to_owned();
    let address = format!("{scheme}://{rest}");
    let endpoint = Endpoint::from_shared(address).map_err(|_| wrong())?.timeout(timeout);
    if scheme != "https" {
        return Ok(endpoint.connect_lazy());
    }
    let (tls, is_failing) = (connector(signal)?, Arc::new(AtomicBool::new(false)));
    let connect = tower::service_fn(move |collector: Uri| {
        let (tls, is_failing) = (tls.clone(), is_failing.clone());
        async move {
            let host = collector.host().unwrap_or_default();
            let connected = tls.connect(host, collector.port_u16().unwrap_or(HTTPS_PORT), host).await;
            let was_failing = is_failing.swap(connected.is_err(), Ordering::Relaxed);
            if let (Err(cause), false) = (&connected, was_failing) {
                tracing::warn!(what = signal.word(), %cause, "cannot connect to the collector of telemetry");
            }
            connected.map(TokioIo::new)
        }
    });
    Ok(endpoint.connect_timeout(timeout).connect_with_connector_lazy(connect))
}

/// Trusts the authorities in the file that the variables name, or else those of the system.
fn connector(signal: Signal) -> Result<Connector, String> {
    let file = |name: &str| signal.option(name).map(|set| PathBuf::from(set.value));
    let identity = match (file("CLIENT_CERTIFICATE"), file("CLIENT_KEY")) {
        (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
        (None, None) => None,
        _ => return Err("set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and its _CLIENT_KEY".to_owned()),
    };
    let authorities = file("CERTIFICATE")
        .or_else(|| openssl_probe::probe().cert_file)
        .or_else(|| Path::new(MACOS_AUTHORITIES).exists().then(|| MACOS_AUTHORITIES.into()))
        .ok_or(
            "the system has no authorities; install ca-certificates or set OTEL_EXPORTER_OTLP_CERTIFICATE",
        )?;
    Connector::new(authorities, identity).map_err(|cause| cause.to_string())
}
