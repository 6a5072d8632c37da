//! Authenticates the sender of a request.

use std::sync::Arc;

use axum::{
    extract::Request,
    http::{HeaderMap, header::AUTHORIZATION},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use lineate_state::access::Callers;
use lineate_types::{Hash, Principal};

use super::{
    Caller,
    rules::{self, Rule},
};
use crate::{Error, Result, app::App, methods, origin::Sender, principal, tls::is_node_name};

/// Which callers a server admits before the first grant.
pub(crate) enum Admission {
    /// The store is embedded, so every request comes from this caller.
    Embedded(Arc<Caller>),
    /// Callers on this machine and those with a certificate; with `insecure`, all that can connect.
    Network { insecure: bool },
}

impl Admission {
    /// For a store in this process.
    pub(crate) fn embedded() -> Self {
        Self::Embedded(Arc::new(Caller::with_all_roles(principal::local())))
    }
}

/// Changes who may do what.
const GRANT: &str = "/lineate.v1.Access/Grant";

const HOW_TO_GET_IN: &str = "send a token (--token or LINEATE_TOKEN; in HTTP, `authorization: Bearer TOKEN`; in a Redis client, as the \
                             password), or connect with a certificate (--tls-cert); an operator makes one with `lineate access grant`";

impl App {
    /// Checks that a request may be sent, and adds an app with its caller to it.
    ///
    /// # Errors
    /// The caller is unknown, or lacks the role.
    pub(crate) async fn admit(&self, request: &mut Request, is_grpc: bool) -> Result<()> {
        let path = methods::known(request.uri().path(), is_grpc);
        let rule = rules::of(path);
        if rule == Rule::Open {
            return Ok(());
        }
        let ((token, callers), sender) = (self.credentials(request.headers())?, Sender::of(request));
        let caller = self.identify(path, token, sender, callers).await?;
        let app = self.called_by(caller).asking(rule)?;
        request.extensions_mut().insert(app);
        Ok(())
    }

    /// The hash of the token of a request, and the callers that were granted access. None if no token is needed.
    ///
    /// # Errors
    /// The header with the token has another form.
    pub(crate) fn credentials(&self, headers: &HeaderMap) -> Result<(Option<Hash>, Arc<Callers>)> {
        let callers = self.node().callers();
        let token = match self.admission() {
            Admission::Network { .. } if !callers.is_empty() => token(headers)?,
            _ => None,
        };
        Ok((token, callers))
    }

    /// Checks that a sender may look features up, and returns an app with its caller. `token` is the hash of its token.
    ///
    /// # Errors
    /// The caller is unknown, or lacks the role.
    pub(crate) async fn admit_lookups(
        &self,
        token: Option<Hash>,
        sender: Sender,
        callers: Arc<Callers>,
    ) -> Result<Self> {
        let caller = self.identify(methods::LOOKUP, token, sender, callers).await?;
        self.called_by(caller).asking(rules::of(methods::LOOKUP))
    }

    /// Finds the caller of a method. `callers` are those that were granted access.
    async fn identify(
        &self,
        path: &str,
        token: Option<Hash>,
        sender: Sender,
        callers: Arc<Callers>,
    ) -> Result<Arc<Caller>> {
        match self.admission() {
            Admission::Embedded(caller) => Ok(caller.clone()),
            Admission::Network { insecure } if callers.is_empty() => {
                identify_before_grants(path, sender, *insecure, self.anyone())
            }
            Admission::Network { .. } => self.identify_granted(token, sender, callers).await,
        }
    }

    /// Finds the caller among those that were granted access.
    async fn identify_granted(
        &self,
        token: Option<Hash>,
        sender: Sender,
        callers: Arc<Callers>,
    ) -> Result<Arc<Caller>> {
        let known = self.known_callers().newest(self.node(), callers).await?;
        let caller = match (token, sender.name) {
            (Some(token), _) => known.with_token(token).cloned().ok_or_else(|| {
                Error::Unauthenticated("this store does not know the token, or it was revoked".to_owned())
            })?,
            // Nodes are trusted with everything: they pass on the requests of others.
            (None, Some(name)) if self.network().is_some() && is_node_name(&name) => {
                Arc::new(Caller::with_all_roles(Principal(name)))
            }
            (None, Some(name)) => known.with_name(&name).cloned().ok_or_else(|| {
                Error::Forbidden(format!(
                    "`{name}` has a certificate and no role; an operator can grant one: `lineate access grant {name} --certificate --project PROJECT`"
                ))
            })?,
            (None, None) => {
                return Err(Error::Unauthenticated(format!("this store is not open to everyone: {HOW_TO_GET_IN}")));
            }
        };
        if caller.has_expired(self.node().now()) {
            return Err(Error::Unauthenticated(format!(
                "the access of `{}` has expired; an operator can grant it again",
                caller.principal
            )));
        }
        Ok(caller)
    }
}

/// As long as nothing was granted, every caller that is admitted may do everything. `anyone` is the caller without a name.
fn identify_before_grants(
    path: &str,
    sender: Sender,
    insecure: bool,
    anyone: &Arc<Caller>,
) -> Result<Arc<Caller>> {
    match sender {
        Sender { name: Some(name), .. } => Ok(Arc::new(Caller::with_all_roles(Principal(name)))),
        Sender { is_local: true, .. } => Ok(anyone.clone()),
        // The first caller that grants access owns the store.
        _ if insecure && path == GRANT => Err(Error::Forbidden(
            "the first access can only be granted on the machine of the server, or with a certificate"
                .to_owned(),
        )),
        _ if insecure => Ok(anyone.clone()),
        _ => Err(Error::Unauthenticated(format!(
            "only callers on the machine of the server have access yet: {HOW_TO_GET_IN}"
        ))),
    }
}

/// The hash of the token of a request. Browsers send the token as the password of any user.
///
/// # Errors
/// The header has another form.
fn token(headers: &HeaderMap) -> Result<Option<Hash>> {
    let Some(header) = headers.get(AUTHORIZATION) else { return Ok(None) };
    let read = || {
        let (scheme, sent) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Hash::of(sent.trim().as_bytes()));
        }
        let decoded = scheme.eq_ignore_ascii_case("basic").then(|| STANDARD.decode(sent.trim()).ok())??;
        let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some(Hash::of(password.as_bytes()))
    };
    let wrong = || Error::Unauthenticated("send the token as `authorization: Bearer TOKEN`".to_owned());
    read().map(Some).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_machines_need_a_certificate_unless_the_server_is_insecure() {
        const PUSH: &str = "/lineate.v1.Store/Push";
        let anyone = Arc::new(Caller::with_all_roles(Principal("anyone".into())));
        let identify = |path: &str, sender: &Sender, insecure: bool| {
            identify_before_grants(path, sender.clone(), insecure, &anyone)
        };
        let local = Sender { is_local: true, name: None };
        let ann = Sender { is_local: false, name: Some("ann".into()) };
        let stranger = Sender { is_local: false, name: None };
        for path in [PUSH, GRANT] {
            assert_eq!(identify(path, &local, false).expect("is admitted"), anyone);
            assert_eq!(identify(path, &ann, false).expect("is admitted").principal.0, "ann");
            assert!(matches!(identify(path, &stranger, false), Err(Error::Unauthenticated(_))), "{path}");
        }
        assert_eq!(identify(PUSH, &stranger, true).expect("is admitted"), anyone);
        assert!(matches!(identify(GRANT, &stranger, true), Err(Error::Forbidden(_))));
    }

    #[test]
    fn a_token_comes_from_a_program_or_a_browser() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, text.parse().expect("a header"));
            token(&headers).ok().flatten()
        };
        for text in ["Bearer secret", "bearer secret", "Basic YW5uOnNlY3JldA=="] {
            assert_eq!(read(text), Some(Hash::of(b"secret")), "{text}");
        }
        for text in ["secret", "Digest secret", "Basic !", "Basic YW5u"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert!(matches!(token(&HeaderMap::new()), Ok(None)));
    }
}
