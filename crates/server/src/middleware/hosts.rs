//! Keeps web pages away from a store that has no grants yet.
//!
//! Such a store admits every caller on its machine, and that includes a browser. A site can point its own name at 127.0.0.1 (DNS
//! rebinding). Then the browser lets its pages read the answers, but sends that name as the host of each request. So only addresses,
//! `localhost` and known names are answered. After the first grant every caller needs credentials, which a foreign page does not have.
//!
//! Deliberately absent: a check on Unix sockets and in-memory pipes, which no browser can open.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
    sync::Arc,
};

use axum::http::{
    Request,
    header::{HOST, ORIGIN},
};
use lineate_ledger::render::on_one_line;
use lineate_node::Node;
use lineate_service::{Error, ListenAddress, Result, http::is_grpc};
use lineate_tls::Names;

/// Stands for every name.
const ANY: &str = "*";
/// The longest name in the DNS.
const NAME_BYTES: usize = 253;

/// A name by which clients may reach a server: `db.example.com`, `*.example.com` for each name with one more label, or `*` for all names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowedHost(String);

/// Decides by their host which requests of a connection are answered.
#[derive(Clone)]
pub(crate) struct HostCheck {
    /// Those of the settings, and those of the nodes of the cluster.
    names: Arc<[String]>,
    /// The names in the certificate of the server, if the connection uses TLS.
    certified: Option<Arc<Names>>,
    /// None while the server waits for its cluster.
    node: Option<Node>,
}

impl FromStr for AllowedHost {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let is_name = name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
        if text == ANY || is_name || is_address(text) {
            return Ok(Self(name.to_owned()));
        }
        Err("expected a name without scheme and port, such as db.example.com or *.example.com, or * for all"
            .to_owned())
    }
}

impl HostCheck {
    /// The check for the port of clients; none if every host is answered. That is the default on an address that other machines can reach,
    /// because the server cannot know by which names they do.
    ///
    /// `nodes` has the addresses of the nodes of its cluster.
    pub(crate) fn of(
        address: &ListenAddress,
        allowed: &[AllowedHost],
        nodes: Option<&BTreeMap<u16, String>>,
    ) -> Option<Self> {
        let ListenAddress::Tcp(address) = address else { return None };
        let is_exposed = !address.ip().to_canonical().is_loopback();
        if (is_exposed && allowed.is_empty()) || allowed.iter().any(|AllowedHost(name)| name == ANY) {
            return None;
        }
        let nodes = nodes.into_iter().flat_map(BTreeMap::values).map(|node| name_of(node));
        let names = allowed.iter().map(|AllowedHost(name)| name.as_str()).chain(nodes);
        Some(Self { names: names.map(str::to_owned).collect(), certified: None, node: None })
    }

    /// The same until the first grant of this store.
    pub(crate) fn until_grant(self, node: Node) -> Self {
        Self { node: Some(node), ..self }
    }

    /// The same for a connection on which the server presents a certificate with these names.
    pub(crate) fn with_certificate(self, names: Arc<Names>) -> Self {
        Self { certified: Some(names), ..self }
    }

    /// Checks that a request does not come from a foreign web page.
    ///
    /// # Errors
    /// Its host is an unknown name, or it is a call of gRPC from a browser.
    pub(crate) fn check<Body>(&self, request: &Request<Body>) -> Result<()> {
        let Some(why) = self.objection(request) else { return Ok(()) };
        match self.node.as_ref().is_some_and(|node| !node.access().callers().is_empty()) {
            true => Ok(()),
            false => Err(Error::Forbidden(why.into())),
        }
    }

    fn objection<Body>(&self, request: &Request<Body>) -> Option<String> {
        let headers = request.headers();
        // A request without a host does not come from a browser.
        let authority = request.uri().authority().map(|authority| authority.as_str().as_bytes());
        let mut hosts = authority.into_iter().chain(headers.get_all(HOST).iter().map(|host| host.as_bytes()));
        if let Some(host) = hosts.find(|host| !str::from_utf8(host).is_ok_and(|host| self.allows(host))) {
            return Some(refusal_of(&String::from_utf8_lossy(host)));
        }
        // A page can send a form to an address, too. The router refuses those that are not for a service of gRPC.
        let is_call = || is_grpc(headers) || request.uri().path().starts_with("/lineate.");
        (headers.contains_key(ORIGIN) && is_call())
            .then(|| "pages in a browser cannot call a store that has no grants".to_owned())
    }

    fn allows(&self, host: &str) -> bool {
        let name = name_of(host);
        let certified = self.certified.iter().flat_map(|names| names.dns());
        is_address(name)
            || name.is_empty()
            || name.eq_ignore_ascii_case("localhost")
            || self.names.iter().chain(certified).any(|pattern| matches(pattern, name))
    }
}

/// A host without its port, and without the dot that can end a name.
fn name_of(host: &str) -> &str {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    name.strip_suffix('.').unwrap_or(name)
}

fn is_address(name: &str) -> bool {
    match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(inside) => inside.parse::<Ipv6Addr>().is_ok(),
        None => name.parse::<Ipv4Addr>().is_ok(),
    }
}

/// Whether a name fits a pattern. As in certificates, `*` stands for one label.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(domain) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(pattern),
    }
}

fn refusal_of(host: &str) -> String {
    let name = on_one_line(&name_of(host).chars().take(NAME_BYTES).collect::<String>());
    format!(
        "this server does not know `{name}` as its name, and refuses it so that web pages cannot reach a store without grants; use its \
         IP address or localhost, or if the name is yours, allow it with `lineate serve --allowed-host NAME` (setting `allowed_hosts`, \
         LINEATE_ALLOWED_HOSTS)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_at(address: &str, allowed: &[&str], nodes: Option<&BTreeMap<u16, String>>) -> Option<HostCheck> {
        let allowed: Vec<AllowedHost> = allowed.iter().map(|name| name.parse().expect(name)).collect();
        HostCheck::of(&address.parse().expect(address), &allowed, nodes)
    }

    #[test]
    fn only_addresses_localhost_and_known_names_are_allowed() {
        let nodes = BTreeMap::from([(1, "node-1:7402".to_owned())]);
        let check = check_at("127.0.0.1:1", &["db.test.", "*.shop.test"], Some(&nodes)).expect("checks");
        let addresses = ["127.0.0.1:7401", "10.0.0.1", "[::1]", "[::1]:7401"];
        for host in addresses.iter().chain(&["LocalHost.:80", "DB.test:1", "a.shop.test", "node-1:7401"]) {
            assert!(check.allows(host), "{host}");
        }
        for host in [
            "site.test",
            "lineate",
            "localhost.site.test",
            "127.0.0.1.site.test:7401",
            "127.0.0.1:80@site.test",
            "site.test:localhost",
            "[site.test]",
            "a.db.test",
            "shop.test",
            "a.b.shop.test",
            "a.myshop.test",
        ] {
            assert!(!check.allows(host), "{host}");
        }
    }

    #[test]
    fn hosts_are_checked_on_loopback_and_wherever_some_are_named() {
        for (address, allowed, is_checked) in [
            ("127.0.0.1:1", &[][..], true),
            ("[::1]:1", &[], true),
            ("127.0.0.1:1", &["db.test", "*"], false),
            ("0.0.0.0:1", &[], false),
            ("0.0.0.0:1", &["db.test"], true),
            ("unix:socket", &["db.test"], false),
        ] {
            assert_eq!(check_at(address, allowed, None).is_some(), is_checked, "{address} {allowed:?}");
        }
    }

    #[test]
    fn an_allowed_host_has_no_scheme_or_port() {
        for text in ["", "db.test:7401", "http://db.test", "db..test", "db*", "*.", "a b"] {
            assert!(text.parse::<AllowedHost>().is_err(), "{text}");
        }
    }
}
