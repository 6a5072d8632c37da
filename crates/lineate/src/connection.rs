//! How servers are reached.

use std::{path::PathBuf, time::Duration};

use lineate_client::{ConnectOptions, TlsFiles, Token};
use lineate_tls::Identity;
use lineate_types::{DurationUs, ParseTimeError};

use crate::{cli::Global, error::Error};

/// Looks up an environment variable.
type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Combines options and environment.
///
/// # Errors
/// A certificate comes without its key, or without the authority of the servers, or the token is invalid.
pub(crate) fn options(global: &Global, environment: Environment<'_>) -> Result<ConnectOptions, Error> {
    let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
    let file =
        |option: &Option<PathBuf>, name: &str| option.clone().or_else(|| variable(name).map(PathBuf::from));
    let certificate = file(&global.tls_cert, "LINEATE_TLS_CERT");
    let identity = match (certificate, file(&global.tls_key, "LINEATE_TLS_KEY")) {
        (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
        (None, None) => None,
        _ => {
            return Err(Error::Usage("a certificate needs its private key: --tls-cert and --tls-key".into()));
        }
    };
    let tls = match (file(&global.tls_ca, "LINEATE_TLS_CA"), identity) {
        (Some(authority), identity) => Some(TlsFiles { authority, identity }),
        (None, None) => None,
        (None, Some(_)) => {
            return Err(Error::Usage("--tls-cert needs --tls-ca, the authority of the server".into()));
        }
    };
    Ok(ConnectOptions { tls, token: token(global, environment)? })
}

/// How long a request may take, if that is set.
///
/// # Errors
/// It is not a duration, or is zero.
pub(crate) fn timeout(global: &Global, environment: Environment<'_>) -> Result<Option<Duration>, Error> {
    let variable = || environment("LINEATE_TIMEOUT").filter(|value| !value.is_empty());
    let wrong = |why: &str| Error::Usage(format!("LINEATE_TIMEOUT: {why}"));
    let of_variable =
        || variable().map(|text| text.parse().map_err(|cause: ParseTimeError| wrong(&cause.to_string())));
    let timeout = global.timeout.map(Ok).or_else(of_variable).transpose()?;
    match timeout.map(|DurationUs(micros)| micros.unsigned_abs()) {
        Some(0) => Err(Error::Usage(
            "the timeout must be greater than zero; write --timeout 10s, for example".into(),
        )),
        micros => Ok(micros.map(Duration::from_micros)),
    }
}

/// The token to send, if there is one.
///
/// # Errors
/// Its file cannot be read, or the text is not a token.
pub(crate) fn token(global: &Global, environment: Environment<'_>) -> Result<Option<Token>, Error> {
    let variable = || environment("LINEATE_TOKEN").filter(|value| !value.is_empty());
    global.token.clone().or_else(variable).as_deref().map(read_token).transpose()
}

/// The token itself, or `@FILE`, which keeps it out of the list of processes and is read again when it changes.
fn read_token(text: &str) -> Result<Token, Error> {
    let Some(path) = text.strip_prefix('@') else { return Ok(Token::new(text)?) };
    crate::local_path::check(path).map_err(Error::Usage)?;
    match Token::from_file(path) {
        Err(lineate_client::Error::File { path, source }) => {
            Err(Error::File { action: "read", path, source })
        }
        token => Ok(token?),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn options_beat_the_environment_and_a_certificate_is_never_alone() {
        let told = |line: &str, variables: &[(&str, &str)]| {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            let environment = |name: &str| {
                variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
            };
            options(&cli.global, &environment)
        };
        let authority = |line: &str, variables: &[(&str, &str)]| {
            told(line, variables).expect(line).tls.map(|tls| tls.authority)
        };
        let environment = [("LINEATE_TLS_CA", "e")];
        assert_eq!(authority("lineate show --tls-ca o", &environment), Some("o".into()));
        assert_eq!(authority("lineate show", &environment), Some("e".into()));
        assert_eq!(authority("lineate show", &[("LINEATE_TLS_CA", "")]), None);
        let token = |line: &str, variables: &[(&str, &str)]| {
            let token = told(line, variables).expect(line).token;
            token.map(|token| token.reveal().to_owned())
        };
        let time = |line: &str, variables: &[(&str, &str)]| {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            let environment = |name: &str| {
                variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
            };
            timeout(&cli.global, &environment).map_err(|error| error.to_string())
        };
        let environment = [("LINEATE_TIMEOUT", "2m")];
        assert_eq!(time("lineate show --timeout 1s", &environment), Ok(Some(Duration::from_secs(1))));
        assert_eq!(time("lineate show", &environment), Ok(Some(Duration::from_secs(120))));
        assert_eq!(time("lineate show", &[]), Ok(None));
        assert!(time("lineate show --timeout 0s", &[]).is_err());
        assert!(time("lineate show", &[("LINEATE_TIMEOUT", "soon")]).is_err());
        let environment = [("LINEATE_TOKEN", "e")];
        assert_eq!(token("lineate show --token o", &environment), Some("o".into()));
        assert_eq!(token("lineate show", &environment), Some("e".into()));
        for (line, expected) in [
            ("lineate show --token @/nowhere/token", "/nowhere/token"),
            ("lineate show --tls-ca a --tls-cert c", "--tls-key"),
            ("lineate show --tls-cert c --tls-key k", "--tls-ca"),
        ] {
            let error = told(line, &[]).expect_err(line).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
