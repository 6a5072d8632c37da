//! The configuration file of a server: YAML, every setting optional, none unknown.
//!
//! The comments of the fields are the text of `docs/reference/settings.md`.

use std::{collections::BTreeMap, fs, net::SocketAddr, path::Path, path::PathBuf};

use lineate_server::{AllowedHost, ListenAddress};
use lineate_types::{DurationUs, Name};
use serde::Deserialize;
use serde_json::Value;

use super::{
    connections::{self, Connection},
    oidc::{self, Provider},
    size::ByteSize,
};
use crate::{error::Error, local_path};

/// The largest configuration file, in bytes.
const FILE_BYTES: u64 = 256 * 1024;
const SETTINGS: [&str; 20] = [
    "data_dir",
    "listen",
    "resp",
    "insecure",
    "allowed_hosts",
    "tls",
    "cache_bytes",
    "log_bytes",
    "keep_for_backups",
    "training_set_retention",
    "protect_records",
    "bounds",
    "cluster",
    "signing",
    "objects",
    "telemetry",
    "alerts",
    "connections",
    "python",
    "oidc",
];
const TLS: [&str; 3] = ["certificate", "key", "authority"];
const BOUNDS: [&str; 5] = ["connections", "idle_timeout", "send_timeout", "query_timeout", "drain_timeout"];
const CLUSTER: [&str; 7] =
    ["node", "nodes", "listen", "copies", "remote_joins", "spread_joins", "election_timeout"];
const SIGNING: [&str; 3] = ["keys", "command", "last_signed"];
const OBJECTS: [&str; 3] = ["url", "after", "cache_bytes"];
const TELEMETRY: [&str; 3] = ["endpoint", "log", "log_format"];

/// The settings of a configuration file.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Settings"))]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    /// The directory of the store, relative to the server's working directory. It is created if it is missing. Name it here, in
    /// `--data-dir` or in `LINEATE_DATA_DIR`.
    pub(super) data_dir: Option<PathBuf>,
    /// Address and port; port 0 picks a free port and prints it. It can also be a Unix socket. Default: `127.0.0.1:7401`.
    pub(super) listen: Option<Listen>,
    /// Address and port for Redis clients; `--resp` alone means `127.0.0.1:7403`. It can also be a Unix socket.
    pub(super) resp: Option<Listen>,
    /// Allows an address that other machines can reach without TLS, where everyone gets in until access is granted. Default: `false`.
    pub(super) insecure: Option<bool>,
    /// Host names by which clients reach the server before the first grant. In `LINEATE_ALLOWED_HOSTS`, commas separate them.
    pub(super) allowed_hosts: Vec<Host>,
    /// Certificates.
    pub(super) tls: Tls,
    /// Memory for the rows from which lookups are answered: about 550 bytes for an entity with 50 numbers, and the process takes more. If
    /// it is too small, lookups read from disk, which is slower. Default: a quarter of the memory limit of the container, or
    /// `256MiB` without a limit.
    pub(super) cache_bytes: Option<ByteSize>,
    /// Size of the Raft log at which the state is written as a checkpoint and the log is truncated; at least `512KiB`. If the state
    /// itself is larger, the log may grow to that size. While another node of a cluster is far behind and catches up, it may grow to
    /// eight times as much. Default: `256MiB`.
    pub(super) log_bytes: Option<ByteSize>,
    /// How long the log and dropped files are kept for the next backup; `0s` keeps none. Choose more than the time between two backups.
    /// Default: `1d`.
    pub(super) keep_for_backups: Option<Wait>,
    /// How long after its creation a training set keeps its rows, such as `90d`. Its record and its models stay. The sets of models with an
    /// alias and the test sets of gates do not expire. Use the same value on all nodes. Default: for ever.
    pub(super) training_set_retention: Option<Wait>,
    /// With `false`, promotion gates accept versions that learned from withdrawn rows or were evaluated on other feature definitions,
    /// MLflow's clients can go around a gated alias,
    /// callers can write to `check_results`, and evidence has hashes that confirm a guess of erased rows. The reports of `withdraw` and
    /// `erase` then name records of projects that the caller cannot read. Approvers are needed either way.
    /// Use the same value on all nodes. Default: `true`.
    pub(super) protect_records: Option<bool>,
    /// Limits and timeouts of connections.
    pub(super) bounds: Bounds,
    /// The cluster that this server is a node of.
    pub(super) cluster: Cluster,
    /// Keys that sign the ledger and backups.
    pub(super) signing: Signing,
    /// An object store for old files.
    pub(super) objects: Objects,
    /// Logs, traces and metrics.
    pub(super) telemetry: Telemetry,
    /// Webhooks that are told when the result of a check changes.
    pub(super) alerts: Vec<Alert>,
    /// The object stores, directories, clusters of Kafka and databases that the sources of views read. Use the same on all nodes.
    pub(super) connections: Vec<Connection>,
    /// The path of the Python that reads the tables of `database: sql` and `iceberg`. Also `LINEATE_PYTHON`. Default: that of the virtual
    /// environment with this program, or else the first one on the `PATH`.
    pub(super) python: Option<PathBuf>,
    /// The providers of OpenID Connect with which people and workloads sign in. Use the same on all nodes.
    pub(super) oidc: Vec<Provider>,
}

/// An item of `alerts`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Alert {
    /// The address to which alerts are posted.
    pub(super) url: String,
    /// What the receiver reads: `cloudevents`, `slack` or `alertmanager`. Default: `cloudevents`.
    pub(super) format: Option<String>,
    /// A file with the secret that signs the alerts. Required for `cloudevents`.
    pub(super) secret_file: Option<PathBuf>,
    /// The projects whose alerts are sent. Default: all.
    #[serde(default)]
    pub(super) projects: Vec<String>,
}

/// The section `tls`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Tls {
    /// The certificate of the server, in PEM, followed by those of intermediate authorities. With it the ports take only TLS (1.3). The
    /// three files are read again when they change, without a restart.
    pub(super) certificate: Option<PathBuf>,
    /// The private key of the certificate.
    pub(super) key: Option<PathBuf>,
    /// The authority that signs the certificates of clients; without it, clients are not asked for one.
    pub(super) authority: Option<PathBuf>,
}

/// The section `bounds`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Bounds {
    /// Concurrent connections. The default is also the maximum, and open files may allow fewer. Excess connections are closed. Default:
    /// 4,096.
    pub(super) connections: Option<usize>,
    /// How long a connection may stay open without a request. Default: `10m`.
    pub(super) idle_timeout: Option<Wait>,
    /// How long a client may stop reading a training set before the stream fails with an error, or the answers to RESP commands before
    /// the connection is closed. Also how long it may take for each 256 KiB of a message that it sends. Default: `60s`.
    pub(super) send_timeout: Option<Wait>,
    /// How long a query in SQL may take, with the time in which its client reads the result. Default: `1h`.
    pub(super) query_timeout: Option<Wait>,
    /// How long requests in flight may take to finish during shutdown. Default: `20s`.
    pub(super) drain_timeout: Option<Wait>,
}

/// The section `cluster`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Cluster {
    /// The number of this server in its cluster; without it the store is not a cluster.
    pub(super) node: Option<u16>,
    /// Where each node listens for the others: `{1: "10.0.0.1:7402", 2: "10.0.0.2:7402"}`.
    pub(super) nodes: BTreeMap<u16, String>,
    /// Where this node listens for the others, if `nodes` has a name instead of an IP address. Default: its address in `nodes`.
    pub(super) listen: Option<SocketAddr>,
    /// On how many nodes each large file is kept: at least 2, and the same on all nodes. Default: `3`.
    pub(super) copies: Option<usize>,
    /// Whether other nodes match labels with the segments that this one lacks. If not, it reads them over the network. Default: `true`.
    pub(super) remote_joins: Option<bool>,
    /// Experimental: whether other nodes match a share of the labels even if this one has the segments, which can help if each has its
    /// own machine. Default: `false`.
    pub(super) spread_joins: bool,
    /// How long a leader may be silent before another is elected: up to `30s`, and the same on all nodes. Raise it if busy machines cause
    /// needless elections; writes pause that much longer when a leader dies. Its variable is `LINEATE_ELECTION_TIMEOUT`. Default: `1s`.
    pub(super) election_timeout: Option<Wait>,
}

/// The section `signing`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Signing {
    /// Ed25519 keys in PEM that sign checkpoints of the ledger. The first one is used. Commands with `--data-dir` read
    /// `LINEATE_SIGNING_KEY`, too.
    pub(super) keys: Vec<PathBuf>,
    /// A shell command that signs for a file with a public key, for a KMS or an HSM. Its variable is `LINEATE_SIGNING_COMMAND`.
    pub(super) command: Option<String>,
    /// A directory for the last signed checkpoint, if that of the key cannot be written. It must not be part of a backup. Default: the
    /// directory of the first key.
    pub(super) last_signed: Option<PathBuf>,
}

/// The section `objects`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Objects {
    /// Where old files move, such as `s3://bucket/lineate`. Commands with `--data-dir` read moved files if `LINEATE_OBJECTS` is set, but
    /// move none.
    pub(super) url: Option<String>,
    /// How long ago everything in a file must have been written before it is moved. Default: `30d`.
    pub(super) after: Option<Wait>,
    /// Disk space for caching moved files. It is freed when the disk is nearly full. Default: `1GiB`.
    pub(super) cache_bytes: Option<ByteSize>,
}

/// The section `telemetry`.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub(super) struct Telemetry {
    /// Collector for traces and metrics: OTLP over gRPC, `http://host:4317`.
    pub(super) endpoint: Option<String>,
    /// Log filter for standard error: `warn`, `lineate_node=debug,info`. Default: `info`.
    pub(super) log: Option<String>,
    /// `text` or `json`. Default: `text`.
    pub(super) log_format: Option<String>,
}

/// An address to listen on.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, with = "String"))]
#[serde(try_from = "String")]
pub(super) struct Listen(pub(super) ListenAddress);

impl TryFrom<String> for Listen {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map(Self)
    }
}

/// A name by which clients may reach the server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, with = "String"))]
#[serde(try_from = "String")]
pub(super) struct Host(pub(super) AllowedHost);

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map(Self)
    }
}

/// A time to wait, as `90s` or `10m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, with = "String"))]
#[serde(try_from = "String")]
pub(super) struct Wait(pub(super) DurationUs);

impl TryFrom<String> for Wait {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map(Self).map_err(|cause: lineate_types::ParseTimeError| cause.to_string())
    }
}

/// Reads a configuration file.
///
/// # Errors
/// It cannot be read, is not valid YAML, or has an unknown setting.
pub(super) fn read(path: &Path) -> Result<File, Error> {
    let unreadable = |source| Error::File { action: "read", path: path.to_owned(), source };
    let bytes = fs::metadata(path).map_err(unreadable)?.len();
    if bytes > FILE_BYTES {
        return Err(wrong(path, &format!("it has {bytes} bytes; the limit is {FILE_BYTES}")));
    }
    let content = fs::read(path).map_err(unreadable)?;
    crate::yaml_text::decode(&content).and_then(|text| parse(&text)).map_err(|why| wrong(path, &why))
}

/// An error quotes the lines around it, unless they can have the secrets of connections or providers.
fn from_yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    let mut options = serde_saphyr::Options::default();
    options.with_snippet = !text.contains("connections") && !text.contains("client_secret");
    // Templates put numbers in quotes, and so does JSON with the keys of `nodes`.
    options.coerce_quoted_scalars = true;
    options.reject_tagged_field_names = false;
    let read = serde_saphyr::from_str_with_options(text, options);
    read.map(|lineate_server::ExactCase(settings)| settings).map_err(|cause| cause.to_string())
}

fn parse(text: &str) -> Result<File, String> {
    let settings: Option<BTreeMap<String, Value>> = from_yaml(text)?;
    let Some(settings) = settings else { return Ok(File::default()) };
    check("", settings.keys(), &SETTINGS)?;
    for (section, known) in [
        ("tls", &TLS[..]),
        ("bounds", &BOUNDS[..]),
        ("cluster", &CLUSTER[..]),
        ("signing", &SIGNING[..]),
        ("objects", &OBJECTS[..]),
        ("telemetry", &TELEMETRY[..]),
    ] {
        if let Some(Value::Object(inner)) = settings.get(section) {
            check(section, inner.keys(), known)?;
        }
    }
    let items = settings.get("connections").and_then(Value::as_array).into_iter().flatten();
    for item in items.filter_map(Value::as_object) {
        check("connections", item.keys(), &connections::SETTINGS)?;
    }
    let items = settings.get("oidc").and_then(Value::as_array).into_iter().flatten();
    for item in items.filter_map(Value::as_object) {
        check("oidc", item.keys(), &oidc::SETTINGS)?;
        if let Some(Value::Object(console)) = item.get("console") {
            check("oidc.console", console.keys(), &oidc::CONSOLE)?;
        }
    }
    let file: File = from_yaml(text)?;
    paths(&file).try_for_each(local_path::check)?;
    Ok(file)
}

/// The settings that name files or directories.
fn paths(
    File { data_dir, tls, signing, alerts, connections, oidc, .. }: &File,
) -> impl Iterator<Item = &PathBuf> {
    let single = [data_dir, &tls.certificate, &tls.key, &tls.authority, &signing.last_signed];
    single
        .into_iter()
        .flatten()
        .chain(&signing.keys)
        .chain(alerts.iter().filter_map(|alert| alert.secret_file.as_ref()))
        .chain(connections.iter().flat_map(|connection| connection.secret_files.values()))
        .chain(oidc.iter().flat_map(Provider::paths))
}

/// Rejects an unknown setting and suggests the nearest one.
fn check<'a>(
    section: &str,
    mut keys: impl Iterator<Item = &'a String>,
    known: &[&str],
) -> Result<(), String> {
    let Some(key) = keys.find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
    let place = if section.is_empty() { String::new() } else { format!(" under `{section}`") };
    let hint = Name::nearest(key, known.iter().copied())
        .map_or(String::new(), |near| format!("; did you mean `{near}`?"));
    Err(format!("unknown setting `{key}`{place}{hint} (valid settings: {})", known.join(", ")))
}

fn wrong(path: &Path, why: &str) -> Error {
    Error::Usage(format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};

    use super::*;

    impl JsonSchema for ByteSize {
        fn inline_schema() -> bool {
            true
        }

        fn schema_name() -> Cow<'static, str> {
            "ByteSize".into()
        }

        fn json_schema(_: &mut SchemaGenerator) -> Schema {
            json_schema!({"type": ["string", "integer"]})
        }
    }

    #[test]
    fn the_schema_of_settings_is_current() {
        let schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<File>();
        let package = std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets it");
        let path = Path::new(&package).join("../../schemas/settings.json");
        expect_test::expect_file![path].assert_eq(&format!("{:#}\n", schema.as_value()));
    }

    #[test]
    fn blank_sections_are_empty() {
        for blank in ["", "~", "null"] {
            let text = format!("tls: {blank}\nalerts: {blank}\ncluster:\n  nodes: {blank}\n");
            let File { tls, alerts, cluster, .. } = parse(&text).expect(blank);
            assert!(tls.key.is_none() && alerts.is_empty() && cluster.nodes.is_empty(), "{blank}");
        }
    }

    #[test]
    fn numbers_and_flags_can_have_quotes() {
        let text = r#"{"insecure": "true", "cluster": {"node": "1", "nodes": {"1": "a:1"}}}"#;
        let File { insecure, cluster, .. } = parse(text).expect("valid");
        assert_eq!((insecure, cluster.node), (Some(true), Some(1)));
        assert_eq!(cluster.nodes, BTreeMap::from([(1, "a:1".to_owned())]));
    }

    #[test]
    fn a_text_can_be_a_number_of_more_than_64_bits() {
        let File { signing, .. } = parse("signing: {command: 123456789012345678901}").expect("valid");
        assert_eq!(signing.command.as_deref(), Some("123456789012345678901"));
    }

    #[test]
    fn an_unknown_setting_is_answered_with_the_nearest() {
        for (text, expected) in [
            ("listn: 127.0.0.1:1\n", "unknown setting `listn`; did you mean `listen`?"),
            (
                "bounds: {idle_timout: 1s}\n",
                "unknown setting `idle_timout` under `bounds`; did you mean `idle_timeout`?",
            ),
            ("oidc: [{isuer: x}]\n", "unknown setting `isuer` under `oidc`; did you mean `issuer`?"),
            (
                "oidc: [{console: {client_secret: x}}]\n",
                "unknown setting `client_secret` under `oidc.console`",
            ),
            (
                "telemetry: {zzzzzz: 1}\n",
                "unknown setting `zzzzzz` under `telemetry` (valid settings: endpoint",
            ),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_wrong_value_is_refused_with_what_it_should_be() {
        for (text, expected) in [
            ("listen: nowhere\n", "unix:PATH"),
            ("insecure: maybe\n", "bool"),
            ("cache_bytes: 5 parsecs\n", "KiB"),
            ("bounds: {idle_timeout: 5}\n", "unit"),
            ("bounds: 7\n", "map"),
            ("listen: 127.0.0.1:1\nlisten: 127.0.0.1:2\n", "uplicate"),
            ("- a\n", "map"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn an_empty_file_sets_nothing() {
        for text in ["", "# nothing\n", "bounds: {}\n"] {
            let file = parse(text).expect(text);
            assert!(file.listen.is_none() && file.bounds.connections.is_none(), "{text}");
        }
    }
}
