//! Turns the options of a connection into the settings of a client. They mean what they mean to libpq.
//!
//! An option that neither this file nor the library knows is refused, so a connection is never less protected than was asked.

use std::{collections::BTreeMap, path::PathBuf};

use tokio_postgres::Config;
use url::form_urlencoded;

use super::tls::{Authorities, Tls};

/// The name of our sessions. They never write, so they do not hold back the bound of other sources.
pub(super) const APPLICATION: &str = "lineate source";
/// With these, a host that has vanished is noticed within a minute.
const DEFAULTS: [(&str, &str); 4] = [
    ("connect_timeout", "10"),
    ("keepalives_idle", "30"),
    ("keepalives_interval", "10"),
    ("keepalives_retries", "3"),
];
const NO_URI: &str =
    "`uri` must be postgresql://USER:PASSWORD@HOST:PORT/DATABASE, with special characters written as %XX";

/// The settings of a client.
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) tls: Tls,
}

impl Settings {
    /// Options beside `uri` replace its parameters. `default_authorities` is the file that libpq would use, if it exists.
    pub(super) fn of(
        mut options: BTreeMap<String, String>,
        default_authorities: Option<PathBuf>,
    ) -> Result<Self, String> {
        let uri = options.remove("uri").unwrap_or_default();
        let (address, query) = split(&uri).ok_or(NO_URI)?;
        let mut parameters: BTreeMap<String, String> =
            DEFAULTS.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        // In a form, `+` would be a space.
        parameters.extend(form_urlencoded::parse(query.replace('+', "%2B").as_bytes()).into_owned());
        parameters.extend(options);
        // The driver can only ask whether a session accepts writes. Without the default of its role, only one on a standby does not.
        if parameters.get("target_session_attrs").is_some_and(|wanted| wanted == "primary") {
            parameters.insert("target_session_attrs".into(), "read-write".into());
            parameters.entry("options".into()).or_default().push_str(" -c default_transaction_read_only=off");
        }
        let (mode, tls) = take_tls(&mut parameters, default_authorities)?;
        parameters.insert("sslmode".into(), mode.into());
        parameters.insert("application_name".into(), APPLICATION.into());
        let pairs: Vec<String> =
            parameters.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
        let config = format!("{address}?{}", pairs.join("&")).parse::<Config>().map_err(|cause| {
            let why = std::error::Error::source(&cause).map(ToString::to_string).unwrap_or_default();
            format!("{why}; {NO_URI}")
        })?;
        Ok(Self { config, tls })
    }
}

/// What is before the parameters of a URI, and these. A password can contain `?`.
fn split(uri: &str) -> Option<(&str, &str)> {
    let rest = uri.strip_prefix("postgresql://").or_else(|| uri.strip_prefix("postgres://"))?;
    let authority = rest.split('/').next().unwrap_or_default();
    let host_and_more = authority.find('@').and_then(|at| rest.get(at..)).unwrap_or(rest);
    match host_and_more.split_once('?') {
        Some((_, query)) => Some((uri.strip_suffix(query)?.strip_suffix('?')?, query)),
        None => Some((uri, "")),
    }
}

/// Removes the parameters about TLS, which the library lacks. Also returns the `sslmode` for the library.
fn take_tls(
    parameters: &mut BTreeMap<String, String>,
    default_authorities: Option<PathBuf>,
) -> Result<(&'static str, Tls), String> {
    let mut take = |name: &str| parameters.remove(name).filter(|value| !value.is_empty());
    let authorities = match take("sslrootcert") {
        Some(file) if file == "system" => Some(Authorities::System),
        file => file.map(PathBuf::from).or(default_authorities).map(Authorities::File),
    };
    let identity = match (take("sslcert"), take("sslkey")) {
        (Some(certificate), Some(key)) => Some((PathBuf::from(certificate), PathBuf::from(key))),
        (None, None) => None,
        _ => return Err("`sslcert` and `sslkey` need each other".into()),
    };
    let is_public = authorities == Some(Authorities::System);
    let asked = take("sslmode");
    let mode = asked.as_deref().unwrap_or(if is_public { "verify-full" } else { "prefer" });
    let of_library = match mode {
        // These authorities sign for everyone, so only the name proves anything.
        _ if is_public && mode != "verify-full" => {
            return Err("`sslrootcert=system` needs `sslmode=verify-full`".into());
        }
        "disable" => return Ok(("disable", Tls::default())),
        "allow" | "prefer" => "prefer",
        "verify-ca" | "verify-full" if authorities.is_none() => {
            return Err(format!(
                "`sslmode={mode}` needs `sslrootcert`: a file with the authority of the server, or `system` for public ones"
            ));
        }
        "require" | "verify-ca" | "verify-full" => "require",
        _ => return Err("`sslmode` must be disable, prefer, require, verify-ca or verify-full".into()),
    };
    Ok((of_library, Tls { authorities, checks_name: mode == "verify-full", identity }))
}

fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

#[cfg(test)]
mod tests {
    use tokio_postgres::config::SslMode;

    use super::*;

    fn settings(uri: &str, more: &[(&str, &str)]) -> Result<Settings, String> {
        let options = more.iter().copied().chain([("uri", uri)]);
        Settings::of(options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(), None)
    }

    #[test]
    fn tls_is_never_weaker_than_asked() {
        let file = || Some(Authorities::File("/a+b c.pem".into()));
        for (query, mode, authorities, checks_name) in [
            ("", SslMode::Prefer, None, false),
            ("sslmode=disable&sslrootcert=x", SslMode::Disable, None, false),
            ("sslmode=require", SslMode::Require, None, false),
            ("sslmode=require&sslrootcert=/a+b%20c.pem", SslMode::Require, file(), false),
            ("sslmode=verify-ca&sslrootcert=/a+b%20c.pem", SslMode::Require, file(), false),
            ("sslmode=verify-full&sslrootcert=/a+b%20c.pem", SslMode::Require, file(), true),
            ("sslrootcert=system", SslMode::Require, Some(Authorities::System), true),
        ] {
            let Settings { config, tls } =
                settings(&format!("postgres://u:p?w@h/d?{query}"), &[]).expect(query);
            assert_eq!(
                (config.get_ssl_mode(), tls.authorities, tls.checks_name),
                (mode, authorities, checks_name)
            );
            assert_eq!((config.get_password(), config.get_dbname()), (Some(&b"p?w"[..]), Some("d")));
        }
        for (query, advice) in [
            ("sslmode=verify-full", "needs `sslrootcert`"),
            ("sslmode=verify-ca&sslrootcert=system", "needs `sslmode=verify-full`"),
            ("sslmode=verify", "must be disable"),
            ("sslcrl=list.pem", "unknown option `sslcrl`"),
            ("sslcert=a.pem", "need each other"),
        ] {
            let error = settings(&format!("postgresql://h/d?{query}"), &[]).err().expect(query);
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn other_options_replace_the_parameters_of_the_uri() {
        let more = [("password", "a+b c@&"), ("sslmode", "require")];
        let config = settings("postgresql://h/d?user=u@x&sslmode=disable", &more).expect("is valid").config;
        assert_eq!((config.get_user(), config.get_password()), (Some("u@x"), Some(&b"a+b c@&"[..])));
        assert_eq!(config.get_ssl_mode(), SslMode::Require);
        assert_eq!(settings("host=h password=secret", &[]).err().as_deref(), Some(NO_URI));
    }
}
