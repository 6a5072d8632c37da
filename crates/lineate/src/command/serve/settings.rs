//! The settings of a server. Options override the environment, which overrides the file, which overrides the defaults.

use std::{path::PathBuf, str::FromStr, time::Duration};

use lineate_server::{
    AllowedHost, Bounds, ClusterOptions, ListenAddress, Release, RemoteJoins, ServeOptions, SigningOptions,
    TlsOptions, Webhook,
};
use lineate_signin::Providers;
use lineate_sources::Connections;
use lineate_tls::Identity;
use lineate_types::{DurationUs, Name, limits};

use super::{
    Arguments,
    file::{self, File, Host, Listen, Wait},
    size::ByteSize,
};
use crate::{
    cli::Global,
    command::apply::default_interpreter,
    error::Error,
    objects::{self, ObjectSettings},
    signing, telemetry,
};

/// The complete configuration of a server.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) serve: ServeOptions,
    pub(super) allowed_hosts: Vec<AllowedHost>,
    /// The file that `cluster.nodes` comes from, if it can be read again.
    pub(super) nodes_file: Option<PathBuf>,
    pub(super) election_timeout: Option<Duration>,
    pub(super) keep_for_backups: Option<DurationUs>,
    pub(super) training_set_retention: Option<DurationUs>,
    pub(super) protect_records: bool,
    pub(super) telemetry: telemetry::Settings,
    pub(super) alerts: Vec<Webhook>,
    pub(super) connections: Connections,
    pub(super) providers: Option<Providers>,
}

/// Looks up an environment variable. An empty one counts as unset.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The Python for readers. Its path is absolute, because they start in a directory of their own.
fn interpreter(named: Option<PathBuf>) -> Option<PathBuf> {
    std::path::absolute(named.or_else(default_interpreter)?).ok()
}

/// Combines options, environment, file and defaults.
///
/// # Errors
/// The file cannot be read, a value is invalid, or the data directory is missing.
pub(super) fn resolve(
    arguments: &Arguments,
    global: &Global,
    environment: Environment<'_>,
) -> Result<Settings, Error> {
    let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
    let path = arguments.config.clone().or_else(|| variable("LINEATE_CONFIG").map(PathBuf::from));
    let nodes_file = path.clone().filter(|path| arguments.nodes.is_empty() && path.is_file());
    let File {
        data_dir,
        listen,
        resp,
        insecure,
        allowed_hosts,
        tls,
        cache_bytes,
        log_bytes,
        keep_for_backups,
        training_set_retention,
        protect_records,
        bounds,
        cluster,
        signing,
        objects,
        telemetry,
        alerts,
        connections,
        python,
        oidc,
    } = path.as_deref().map(file::read).transpose()?.unwrap_or_default();

    if global.addr.is_some() {
        return Err(Error::Usage("`lineate serve` takes --listen, not --addr".into()));
    }
    let data_dir = global
        .data_dir
        .clone()
        .or_else(|| variable("LINEATE_DATA_DIR").map(PathBuf::from))
        .or(data_dir)
        .ok_or_else(|| {
            Error::Usage(
                "`lineate serve` needs --data-dir DIR, LINEATE_DATA_DIR, or `data_dir` in the --config file"
                    .into(),
            )
        })?;
    let listen = match address(arguments.listen.as_ref(), "LINEATE_LISTEN", environment, listen)? {
        Some(listen) => listen,
        None => lineate_client::DEFAULT_ADDRESS
            .parse()
            .map_err(|_| Error::Usage("the default address is invalid".into()))?,
    };
    let resp = address(arguments.resp.as_ref(), "LINEATE_RESP", environment, resp)?;
    let insecure = match arguments.insecure {
        true => true,
        false => parsed("LINEATE_INSECURE", environment)?.or(insecure).unwrap_or(false),
    };
    let cache_bytes = parsed("LINEATE_CACHE_BYTES", environment)?.or(cache_bytes);
    let cache_bytes = cache_bytes.map(|ByteSize(bytes)| bytes);
    let log_bytes = parsed("LINEATE_LOG_BYTES", environment)?.or(log_bytes);
    let log_bytes = log_bytes.map(|ByteSize(bytes)| bytes as u64);
    let objects = ObjectSettings {
        url: arguments.objects.clone().or_else(|| variable("LINEATE_OBJECTS")).or(objects.url),
        after: objects.after.map(|Wait(after)| after),
        cache_bytes: objects.cache_bytes.map(|ByteSize(bytes)| bytes as u64),
    };
    let json = match variable("LINEATE_LOG_FORMAT").or(telemetry.log_format).as_deref() {
        None => false,
        Some(format) if format.eq_ignore_ascii_case("text") => false,
        Some(format) if format.eq_ignore_ascii_case("json") => true,
        Some(other) => return Err(Error::Usage(format!("the log format is text or json, not `{other}`"))),
    };
    let log =
        variable("LINEATE_LOG").or(telemetry.log).unwrap_or_else(|| telemetry::DEFAULT_FILTER.to_owned());
    telemetry::check_levels(&log)?;
    Ok(Settings {
        election_timeout: election_timeout(environment, cluster.election_timeout)?,
        keep_for_backups: parsed("LINEATE_KEEP_FOR_BACKUPS", environment)?
            .or(keep_for_backups.map(|Wait(limit)| limit)),
        training_set_retention: retention_of_sets(environment, training_set_retention)?,
        protect_records: parsed("LINEATE_PROTECT_RECORDS", environment)?.or(protect_records).unwrap_or(true),
        serve: ServeOptions {
            data_dir,
            listen,
            resp,
            insecure,
            tls: tls_options(global, tls)?,
            cache_bytes,
            log_bytes,
            bounds: bounded(&bounds)?,
            cluster: clustered(arguments, cluster)?,
            signing: signing_options(arguments, signing, environment),
            sql: crate::this_build::sql(parsed("LINEATE_SCALE_SQL_MEMORY", environment)?),
            objects: objects::open(objects)?,
        },
        nodes_file,
        allowed_hosts: hosts(arguments, variable("LINEATE_ALLOWED_HOSTS"), allowed_hosts)?,
        alerts: alerts.into_iter().zip(1..).map(webhook).collect::<Result<_, _>>()?,
        connections: super::connections::resolve(
            connections,
            interpreter(variable("LINEATE_PYTHON").map(PathBuf::from).or(python)).as_deref(),
        )?,
        providers: super::oidc::resolve(oidc)?,
        telemetry: telemetry::Settings {
            endpoint: variable("OTEL_EXPORTER_OTLP_ENDPOINT").or(telemetry.endpoint),
            log,
            json,
        },
    })
}

/// An address for alerts. Its errors name its place in the list, because a URL can be a secret.
fn webhook((alert, place): (file::Alert, usize)) -> Result<Webhook, Error> {
    let file::Alert { url, format, secret_file, projects } = alert;
    let wrong = |why: String| Error::Usage(format!("item {place} of `alerts`: {why}"));
    let projects: Result<_, _> = projects.into_iter().map(Name::new).collect();
    let projects = projects.map_err(|cause| wrong(format!("project {cause}")))?;
    let read = |path: PathBuf| {
        std::fs::read_to_string(&path).map_err(|source| Error::File { action: "read", path, source })
    };
    let secret = secret_file.map(read).transpose()?;
    Webhook::from_settings(&url, format.as_deref(), secret.as_deref(), projects).map_err(wrong)
}

/// The address of an option, a variable or the file.
fn address(
    option: Option<&ListenAddress>,
    variable: &str,
    environment: Environment<'_>,
    file: Option<Listen>,
) -> Result<Option<ListenAddress>, Error> {
    match option {
        Some(address) => Ok(Some(address.clone())),
        None => Ok(parsed(variable, environment)?.or(file.map(|Listen(address)| address))),
    }
}

/// The allowed hosts of the options, the environment or the file.
fn hosts(
    arguments: &Arguments,
    variable: Option<String>,
    file: Vec<Host>,
) -> Result<Vec<AllowedHost>, Error> {
    if !arguments.allowed_hosts.is_empty() {
        return Ok(arguments.allowed_hosts.clone());
    }
    let Some(text) = variable else { return Ok(file.into_iter().map(|Host(host)| host).collect()) };
    let hosts: Result<_, String> = text.split(',').map(|host| host.trim().parse()).collect();
    hosts.map_err(|why| Error::Usage(format!("invalid LINEATE_ALLOWED_HOSTS=`{text}`: {why}")))
}

/// The files for TLS, if the server has a certificate. The variables of the environment are for clients, which may run in the same shell.
fn tls_options(global: &Global, file: file::Tls) -> Result<Option<TlsOptions>, Error> {
    let authority = global.tls_ca.clone().or(file.authority);
    match (global.tls_cert.clone().or(file.certificate), global.tls_key.clone().or(file.key)) {
        (Some(certificate), Some(key)) => {
            Ok(Some(TlsOptions { identity: Identity { certificate, key }, authority }))
        }
        (None, None) if authority.is_none() => Ok(None),
        _ => Err(Error::Usage(
            "TLS needs --tls-cert and --tls-key: the certificate of this server, and its private key".into(),
        )),
    }
}

/// The keys that sign checkpoints: those of the options, the environment or the file.
fn signing_options(
    arguments: &Arguments,
    file: file::Signing,
    environment: Environment<'_>,
) -> SigningOptions {
    let SigningOptions { keys, command, .. } = signing::from_environment(environment);
    let all = [arguments.signing_keys.clone(), keys, file.keys];
    SigningOptions {
        keys: all.into_iter().find(|keys| !keys.is_empty()).unwrap_or_default(),
        command: command.or(file.command),
        last_signed: file.last_signed,
    }
}

/// The place of the server in its cluster, if it has one.
fn clustered(arguments: &Arguments, file: file::Cluster) -> Result<Option<ClusterOptions>, Error> {
    let nodes = match arguments.nodes.is_empty() {
        true => file.nodes,
        false => arguments.nodes.iter().cloned().collect(),
    };
    match (arguments.node.or(file.node), nodes.is_empty()) {
        (None, true) => Ok(None),
        (Some(node), false) => {
            let copies = file.copies.unwrap_or(limits::FILE_COPIES);
            let remote_joins = match (file.remote_joins.unwrap_or(true), file.spread_joins) {
                (true, true) => RemoteJoins::Always,
                (true, false) => RemoteJoins::IfFilesAreMissing,
                (false, false) => RemoteJoins::Never,
                (false, true) => {
                    let why =
                        "`cluster.spread_joins` needs `cluster.remote_joins`; remove one of the two settings";
                    return Err(Error::Usage(why.into()));
                }
            };
            let (listen, release) = (file.listen, Release::THIS);
            Ok(Some(ClusterOptions { node, nodes, listen, copies, remote_joins, release }))
        }
        (None, false) => {
            Err(Error::Usage("a cluster needs --node, the number of this server among its nodes".into()))
        }
        (Some(_), true) => Err(Error::Usage(
            "a cluster needs --nodes, such as 1=10.0.0.1:7402,2=10.0.0.2:7402,3=10.0.0.3:7402".into(),
        )),
    }
}

/// The election timeout of the environment or the file.
fn election_timeout(environment: Environment<'_>, file: Option<Wait>) -> Result<Option<Duration>, Error> {
    let timeout = parsed("LINEATE_ELECTION_TIMEOUT", environment)?.or(file.map(|Wait(timeout)| timeout));
    match timeout {
        None => Ok(None),
        Some(DurationUs(micros @ 1_000_000..=30_000_000)) => {
            Ok(Some(Duration::from_micros(micros.unsigned_abs())))
        }
        Some(_) => Err(Error::Usage(
            "cluster.election_timeout (LINEATE_ELECTION_TIMEOUT) must be between 1s and 30s".into(),
        )),
    }
}

/// Refuses zero, which other programs read as "no limit".
fn retention_of_sets(environment: Environment<'_>, file: Option<Wait>) -> Result<Option<DurationUs>, Error> {
    match parsed("LINEATE_TRAINING_SET_RETENTION", environment)?.or(file.map(|Wait(kept_for)| kept_for)) {
        Some(DurationUs(..=0)) => Err(Error::Usage(
            "training_set_retention (LINEATE_TRAINING_SET_RETENTION) must be more than 0s; leave it out to keep all rows".into(),
        )),
        kept_for => Ok(kept_for),
    }
}

/// A node of a cluster as it is written: `1=10.0.0.1:7402`.
pub(super) fn parse_node(text: &str) -> Result<(u16, String), String> {
    let (node, address) = text.split_once('=').ok_or("write NUMBER=HOST:PORT")?;
    let node = node.parse().map_err(|_| format!("`{node}` is not the number of a node"))?;
    Ok((node, address.to_owned()))
}

fn bounded(file: &file::Bounds) -> Result<Bounds, Error> {
    let default = Bounds::default();
    let connections = file.connections.unwrap_or(default.connections);
    if !(1..=limits::CONNECTIONS).contains(&connections) {
        return Err(Error::Usage(format!(
            "bounds.connections must be between 1 and {}, not {connections}",
            limits::CONNECTIONS
        )));
    }
    let waits = |name: &str, wait: Option<Wait>, default: Duration| match wait {
        None => Ok(default),
        Some(Wait(duration)) => u64::try_from(duration.0)
            .ok()
            .filter(|micros| *micros > 0)
            .map(Duration::from_micros)
            .ok_or_else(|| Error::Usage(format!("bounds.{name} must be greater than zero, such as 30s"))),
    };
    Ok(Bounds {
        // Files of the store need descriptors too.
        connections: connections.min(limits::connections(lineate_os::descriptor_limit())),
        idle_timeout: waits("idle_timeout", file.idle_timeout, default.idle_timeout)?,
        send_timeout: waits("send_timeout", file.send_timeout, default.send_timeout)?,
        query_timeout: waits("query_timeout", file.query_timeout, default.query_timeout)?,
        drain_timeout: waits("drain_timeout", file.drain_timeout, default.drain_timeout)?,
    })
}

/// The value of a variable, if it is set.
fn parsed<T: FromStr<Err: ToString>>(name: &str, environment: Environment<'_>) -> Result<Option<T>, Error> {
    let Some(text) = environment(name).filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse()
        .map(Some)
        .map_err(|cause: T::Err| Error::Usage(format!("invalid {name}=`{text}`: {}", cause.to_string())))
}

#[cfg(test)]
mod tests {
    use std::{io::Write, path::Path};

    use clap::Parser;

    use super::*;
    use crate::{cli::Cli, command::Command};

    fn settings(line: &str, variables: &[(&str, &str)]) -> Result<Settings, Error> {
        let cli = Cli::try_parse_from(line.split(' ')).expect(line);
        let Command::Serve(arguments) = cli.command else { panic!("{line}") };
        let environment = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        resolve(&arguments, &cli.global, &environment)
    }

    fn example() -> String {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster/single-node.yaml").display().to_string()
    }

    #[test]
    fn an_option_beats_the_environment_which_beats_the_file_which_beats_the_default() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"data_dir: f\nlisten: 127.0.0.1:3\ncache_bytes: 3KiB\ntelemetry: {log: error}\n")
            .expect("writes");
        let with_file = format!("lineate serve --config {}", file.path().display());
        let with_all = format!("{with_file} --data-dir o --listen 127.0.0.1:1");
        let environment = [
            ("LINEATE_DATA_DIR", "e"),
            ("LINEATE_LISTEN", "127.0.0.1:2"),
            ("LINEATE_CACHE_BYTES", "2KiB"),
            ("LINEATE_LOG_BYTES", "1MiB"),
            ("LINEATE_LOG", "warn"),
        ];
        assert_eq!(settings(&with_file, &environment).expect("loads").serve.log_bytes, Some(1024 * 1024));
        let seen = |line: &str, variables: &[(&str, &str)]| {
            let Settings { serve, telemetry, .. } = settings(line, variables).expect(line);
            (serve.data_dir.display().to_string(), serve.listen.to_string(), serve.cache_bytes, telemetry.log)
        };
        let told = |dir: &str, port: u16, cache, log: &str| {
            (dir.to_owned(), format!("127.0.0.1:{port}"), cache, log.to_owned())
        };
        assert_eq!(seen(&with_all, &environment), told("o", 1, Some(2048), "warn"));
        assert_eq!(seen(&with_file, &environment), told("e", 2, Some(2048), "warn"));
        assert_eq!(seen(&with_file, &[("LINEATE_LISTEN", "")]), told("f", 3, Some(3072), "error"));
        assert_eq!(seen("lineate serve --data-dir o", &[]), told("o", 7401, None, "info"));
    }

    #[test]
    fn a_file_can_be_in_utf16_and_in_any_letter_case() {
        let text = "\u{feff}data_dir: Zürich\r\nlisten: UNIX:Socket\r\ninsecure: TRUE\r\ncache_bytes: 64mib\r\n\
                    bounds: {drain_timeout: 5s}\r\ntelemetry: {log: WARN, log_format: JSON}\r\n";
        let load = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(&file, bytes).expect("writes");
            settings(&format!("lineate serve --config {}", file.path().display()), &[])
        };
        let utf16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for bytes in [text.as_bytes(), &little, &big, &little[2..], &big[2..]] {
            let Settings { serve, telemetry, .. } = load(bytes).expect("loads");
            assert_eq!((serve.data_dir, serve.listen.to_string()), ("Zürich".into(), "unix:Socket".into()));
            assert_eq!((serve.cache_bytes, serve.bounds.drain_timeout.as_secs()), (Some(64 << 20), 5));
            assert!(serve.insecure && telemetry.json);
        }
        for damaged in [&b"data_dir: Z\xfcrich\n"[..], &little[..little.len() - 1]] {
            assert!(load(damaged).expect_err("no text").to_string().contains("save it as UTF-8"));
        }
    }

    #[test]
    fn the_port_for_clients_of_redis_has_a_default() {
        let resp = |line: &str, variables: &[(&str, &str)]| {
            settings(line, variables).expect(line).serve.resp.map(|address| address.to_string())
        };
        let environment = [("LINEATE_RESP", "127.0.0.1:2")];
        assert_eq!(resp("lineate serve --data-dir o --resp", &[]).as_deref(), Some("127.0.0.1:7403"));
        assert_eq!(
            resp("lineate serve --data-dir o --resp 127.0.0.1:1", &environment).as_deref(),
            Some("127.0.0.1:1")
        );
        assert_eq!(resp("lineate serve --data-dir o", &environment).as_deref(), Some("127.0.0.1:2"));
    }

    #[test]
    fn allowed_hosts_come_from_one_place() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"data_dir: d\nallowed_hosts: [f.test, '*.f.test']\n").expect("writes");
        let line = format!("lineate serve --config {}", file.path().display());
        let environment = [("LINEATE_ALLOWED_HOSTS", "e.test, *")];
        for (options, variables, expected) in [
            ("", &[][..], &["f.test", "*.f.test"][..]),
            ("", &environment, &["e.test", "*"]),
            (" --allowed-host a.test,b.test --allowed-host c", &environment, &["a.test", "b.test", "c"]),
        ] {
            let expected: Vec<AllowedHost> = expected.iter().map(|host| host.parse().expect(host)).collect();
            assert_eq!(
                settings(&format!("{line}{options}"), variables).expect("loads").allowed_hosts,
                expected
            );
        }
    }

    #[test]
    fn an_election_timeout_is_between_a_second_and_half_a_minute() {
        let timeout = |text| {
            let read = settings("lineate serve --data-dir o", &[("LINEATE_ELECTION_TIMEOUT", text)]);
            read.ok().map(|settings| settings.election_timeout.map(|timeout| timeout.as_secs()))
        };
        assert_eq!(["", "4s", "999ms", "31s"].map(timeout), [Some(None), Some(Some(4)), None, None]);
    }

    #[test]
    fn joins_are_spread_only_if_other_nodes_may_join() {
        let joins = |remote_joins, spread_joins| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let joins = format!("remote_joins: {remote_joins}, spread_joins: {spread_joins}");
            let text = format!("cluster: {{node: 1, nodes: {{1: '127.0.0.1:1'}}, {joins}}}");
            std::fs::write(&file, text).expect("writes");
            let line = format!("lineate serve --data-dir o --config {}", file.path().display());
            settings(&line, &[]).ok().map(|settings| settings.serve.cluster.expect("a cluster").remote_joins)
        };
        assert_eq!(joins(true, true), Some(RemoteJoins::Always));
        assert_eq!(joins(true, false), Some(RemoteJoins::IfFilesAreMissing));
        assert_eq!(joins(false, false), Some(RemoteJoins::Never));
        assert_eq!(joins(false, true), None);
    }

    #[test]
    fn the_example_of_a_cluster_loads_with_every_node() {
        let serve = |node: u16| {
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../cluster/node-{node}.yaml"));
            settings(&format!("lineate serve --config {}", file.display()), &[]).expect("loads").serve
        };
        let cluster = serve(1).cluster.expect("a cluster");
        assert_eq!((cluster.node, cluster.nodes.len(), cluster.listen), (1, 3, None));
        for node in [2, 3] {
            assert_eq!(serve(node).cluster, Some(ClusterOptions { node, ..cluster.clone() }));
        }
        let from_options = settings(
            "lineate serve --data-dir d --node 1 --nodes 1=127.0.0.1:7412,2=127.0.0.1:7422,3=127.0.0.1:7432",
            &[],
        );
        assert_eq!(from_options.expect("loads").serve.cluster, Some(cluster));
    }

    #[test]
    fn tls_needs_a_certificate_with_its_key() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"data_dir: d\ntls: {certificate: c, key: k, authority: a}\n").expect("writes");
        let line = format!("lineate serve --config {}", file.path().display());
        let tls = |line: &str| settings(line, &[]).expect(line).serve.tls.expect("there is TLS");
        let told = |certificate: &str, key: &str, authority: Option<&str>| TlsOptions {
            identity: Identity { certificate: certificate.into(), key: key.into() },
            authority: authority.map(Into::into),
        };
        assert_eq!(tls(&line), told("c", "k", Some("a")));
        assert_eq!(tls(&format!("{line} --tls-cert o")), told("o", "k", Some("a")));
        assert_eq!(tls("lineate serve --data-dir d --tls-cert c --tls-key k"), told("c", "k", None));
        let environment = [("LINEATE_TLS_CA", "a")];
        assert_eq!(settings("lineate serve --data-dir d", &environment).expect("loads").serve.tls, None);
    }

    #[test]
    fn the_keys_that_sign_come_from_one_place() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"data_dir: d\nsigning: {keys: [f.pem], command: sign, last_signed: heads}\n")
            .expect("writes");
        let line = format!("lineate serve --config {}", file.path().display());
        let signing = |line: &str, variables: &[(&str, &str)]| {
            let SigningOptions { keys, command, last_signed } =
                settings(line, variables).expect(line).serve.signing;
            assert_eq!((command.as_deref(), last_signed), (Some("sign"), Some("heads".into())));
            keys.iter().map(|key| key.display().to_string()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(signing(&line, &[]), "f.pem");
        assert_eq!(signing(&line, &[("LINEATE_SIGNING_KEY", "e.pem,old.pem")]), "e.pem old.pem");
        let options = format!("{line} --signing-key o.pem --signing-key old.pem");
        assert_eq!(signing(&options, &[("LINEATE_SIGNING_KEY", "e.pem")]), "o.pem old.pem");
    }

    #[test]
    fn the_example_is_the_default_written_out() {
        let named = settings(&format!("lineate serve --config {}", example()), &[]).expect("loads");
        let default = settings("lineate serve --data-dir store", &[]).expect("loads");
        assert_eq!(named.serve.bounds, default.serve.bounds);
        assert_eq!(named.serve.listen, default.serve.listen);
        assert_eq!((named.serve.resp, default.serve.resp), (None, None));
        assert_eq!(named.serve.insecure, default.serve.insecure);
        assert_eq!(named.serve.cache_bytes, default.serve.cache_bytes);
        assert_eq!(named.serve.log_bytes, Some(limits::LOG_BYTES));
        assert_eq!(named.telemetry, default.telemetry);
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_what_would() {
        for (line, variables, expected) in [
            ("lineate serve", &[][..], "needs --data-dir"),
            ("lineate serve --data-dir d --addr a:1", &[], "--listen"),
            ("lineate serve --data-dir d", &[("LINEATE_CACHE_BYTES", "much")], "256MiB"),
            ("lineate serve --data-dir d --node 1", &[], "--nodes"),
            ("lineate serve --data-dir d --nodes 1=a:1", &[], "--node"),
            ("lineate serve --data-dir d --tls-cert c", &[], "--tls-key"),
            ("lineate serve --data-dir d --tls-ca a", &[], "--tls-cert"),
            ("lineate serve --data-dir d", &[("LINEATE_INSECURE", "perhaps")], "LINEATE_INSECURE"),
            (
                "lineate serve --data-dir d",
                &[("LINEATE_ALLOWED_HOSTS", "db:7401")],
                "without scheme and port",
            ),
            ("lineate serve --data-dir d", &[("LINEATE_LOG_FORMAT", "xml")], "text or json"),
            ("lineate serve --data-dir d", &[("LINEATE_LOG", "info.")], "unknown log level `info.`"),
            ("lineate serve --data-dir d --config /nowhere/x.yaml", &[], "cannot read /nowhere/x.yaml"),
        ] {
            let error = settings(line, variables).expect_err(line).to_string();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
