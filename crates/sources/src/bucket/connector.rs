//! Makes the clients of HTTP for an object store and for its credentials.

use lineate_tls::system_authorities;
use object_store::{
    Certificate, ClientConfigKey, ClientOptions, Result,
    client::{HttpClient, HttpConnector, ReqwestConnector},
};

use super::is_off;

/// Trusts the [`system_authorities`], like the other clients of the program.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let are_wanted = is_off(options.get_config_value(&ClientConfigKey::NoSystemCertificates));
        let authorities = if are_wanted { system_authorities() } else { Vec::new() };
        let mut options = options.clone().with_no_system_certificates(true);
        for authority in authorities {
            options = options.with_root_certificate(Certificate::from_der(&authority)?);
        }
        ReqwestConnector::default().connect(&options)
    }
}
