//! Authenticates the sender of a request.

use std::{sync::Arc, time::Instant};

use axum::http::HeaderMap;
use lineate_signin::Identity;
use lineate_state::access::Callers;
use lineate_types::{Action, Hash, Principal, TimestampUs, phrase};

use crate::{
    App, Error, Result,
    access::{Admission, Caller, Index, Sender, is_node_name, token::Token},
    routes::{self, Route, Rule},
};

/// Changes who may do what.
const GRANT: &str = "/lineate.v1.Access/Grant";

/// The error for a caller without credentials. It says how to get in.
fn without_credentials(why: &str) -> Error {
    Error::Unauthenticated(phrase!(
        "{why}: send a token ({token} or LINEATE_TOKEN; in HTTP, `authorization: Bearer TOKEN`; in a Redis client, as the password), \
         or connect with a certificate ({certificate}); an operator makes one with `lineate access grant`";
        token = Action::option_token(),
        certificate = Action::option_certificate()
    ))
}

impl App {
    /// Checks that a request may be sent, and returns an app with its caller; none if the method is open to everyone. `path` is the
    /// [label](crate::methods::known) of the method.
    ///
    /// # Errors
    /// The caller is unknown, or lacks the role.
    pub async fn admit(&self, path: &str, headers: &HeaderMap, sender: Sender) -> Result<Option<Self>> {
        self.admit_route(routes::labelled(path), headers, sender).await
    }

    /// Like [`Self::admit`], for a route.
    ///
    /// # Errors
    /// The caller is unknown or lacks the role, or the route is not in the table.
    pub async fn admit_route(
        &self,
        route: &'static Route,
        headers: &HeaderMap,
        sender: Sender,
    ) -> Result<Option<Self>> {
        if route.rule == Rule::Open {
            return Ok(None);
        }
        let (token, callers) = self.sent_token(headers)?;
        self.admit_to(route, token.as_ref(), sender, callers).await.map(Some)
    }

    /// Like [`Self::admit`], for a lookup over gRPC.
    ///
    /// # Errors
    /// The caller is unknown, or lacks the role.
    pub async fn admit_lookup(&self, headers: &HeaderMap, sender: Sender) -> Result<Self> {
        let (token, callers) = self.sent_token(headers)?;
        self.admit_to(&routes::LOOKUP, token.as_ref(), sender, callers).await
    }

    /// The hash of the token of a request, and the callers that were granted access.
    ///
    /// # Errors
    /// The header with the token has another form, and access was granted.
    pub fn credentials(&self, headers: &HeaderMap) -> Result<(Option<Hash>, Arc<Callers>)> {
        let (token, callers) = self.sent_token(headers)?;
        Ok((token.map(|token| token.hash), callers))
    }

    /// Those of some groups of an identity provider that have a grant, by their full names.
    ///
    /// # Errors
    /// This node cannot catch up with its cluster soon.
    pub async fn granted_groups(&self, groups: &[String]) -> Result<Vec<String>> {
        let callers = self.newest_callers("there may be newer grants to groups").await?;
        let (known, now) = (self.known_callers().newest(self.node(), callers).await?, self.now());
        Ok(groups.iter().filter(|group| known.has_grant(group, now)).cloned().collect())
    }

    /// Whether a person can get access by signing in at `/signin`. Before the first grant, that gives none.
    pub fn offers_sign_in(&self) -> bool {
        self.providers().is_some_and(|providers| providers.has_console())
            && !self.node().access().callers().is_empty()
    }

    /// The callers with every grant that was acknowledged before this call. `refusal` is the answer by the callers known so far.
    ///
    /// # Errors
    /// This node cannot catch up with its cluster soon.
    pub(super) async fn newest_callers(&self, refusal: &str) -> Result<Arc<Callers>> {
        let barrier = async { self.node().cluster().include_acknowledged().await.is_ok() };
        if self.network().is_some() && !self.catch_up().since(Instant::now(), barrier).await {
            return Err(Error::OutdatedCallers(format!(
                "this node has not caught up with its cluster; retry, or ask another node; as far as it knows, {refusal}"
            )));
        }
        Ok(self.node().access().callers())
    }

    /// Whether the access of the caller has expired since its request began.
    pub(super) fn has_expired_among(&self, callers: &Callers) -> bool {
        let (caller, now) = (self.caller(), self.now());
        caller.has_expired_among(callers, now)
            && self.providers().is_none_or(|providers| !caller.is_renewed(providers, callers, now))
    }

    /// The token of a request, and the callers that were granted access. The header `authorization` takes precedence over the cookie.
    fn sent_token<'a>(&self, headers: &'a HeaderMap) -> Result<(Option<Token<'a>>, Arc<Callers>)> {
        let callers = self.node().access().callers();
        let token = match self.admission() {
            Admission::Embedded(_) => return Ok((None, callers)),
            // The token counts if this node learns of a grant before it refuses the request.
            Admission::Network { .. } if callers.is_empty() => Token::of_header(headers).ok().flatten(),
            Admission::Network { .. } => Token::of_header(headers)?,
        };
        Ok((token.or_else(|| self.providers().and_then(|_| Token::of_cookie(headers))), callers))
    }

    /// Returns an app with the caller of a route. A node of a cluster catches up before it refuses a token or a certificate.
    ///
    /// Every protocol admits its requests here, so this is where they wait for the working level of the store.
    pub(super) async fn admit_to(
        &self,
        route: &'static Route,
        token: Option<&Token<'_>>,
        sender: Sender,
        mut callers: Arc<Callers>,
    ) -> Result<Self> {
        if !self.node().cluster().working_level().is_reached() && !route.is_for_any_level {
            Box::pin(self.node().cluster().wait_for_working_level()).await?;
            callers = self.node().access().callers();
        }
        let mut may_be_new = self.network().is_some() && (token.is_some() || sender.name.is_some());
        // At most twice.
        loop {
            let (refusal, refused) = match self.identify(route.path, token, &sender, callers).await {
                Ok(caller) => {
                    let app = self.called_by(caller, route);
                    match app.check_route() {
                        Ok(()) => return Ok(app),
                        Err(refusal) => (refusal, Some(app)),
                    }
                }
                Err(refusal) => (refusal, None),
            };
            if !(may_be_new && matches!(refusal, Error::Unauthenticated(_) | Error::Forbidden(_))) {
                refused.iter().for_each(Self::count_refused_route);
                return Err(refusal);
            }
            let known = refusal.to_string();
            // The error is dropped and the wait is boxed, so that the future of each lookup stays small.
            drop((refusal, refused));
            callers = Box::pin(self.newest_callers(&known)).await?;
            may_be_new = false;
        }
    }

    /// Finds the caller of a method. `callers` are those that were granted access.
    async fn identify(
        &self,
        path: &str,
        token: Option<&Token<'_>>,
        sender: &Sender,
        callers: Arc<Callers>,
    ) -> Result<Arc<Caller>> {
        match self.admission() {
            Admission::Embedded(caller) => Ok(caller.clone()),
            Admission::Network { insecure } if callers.is_empty() => {
                match &sender.name {
                    // The first grant takes nothing from a node.
                    Some(name) if self.network().is_some() && is_node_name(name) => {
                        Ok(Arc::new(Caller::with_all_roles(Principal(name.clone()))))
                    }
                    _ => identify_before_grants(path, sender.clone(), *insecure, self.anyone()),
                }
            }
            Admission::Network { .. } => self.identify_granted(token, sender, callers).await,
        }
    }

    /// Finds the caller among those that were granted access.
    async fn identify_granted(
        &self,
        token: Option<&Token<'_>>,
        sender: &Sender,
        callers: Arc<Callers>,
    ) -> Result<Arc<Caller>> {
        let known = self.known_callers().newest(self.node(), callers).await?;
        let caller = match (token, sender.name.as_deref()) {
            (Some(token), _) => match known.with_token(token.hash) {
                Some(caller) => caller.clone(),
                None => return self.identify_signed(token, &known).await,
            },
            // Nodes are trusted with everything: they pass on the requests of others.
            (None, Some(name)) if self.network().is_some() && is_node_name(name) => {
                Arc::new(Caller::with_all_roles(Principal(name.to_owned())))
            }
            (None, Some(name)) => known.with_name(name).cloned().ok_or_else(|| {
                Error::Forbidden(format!(
                    "`{name}` has a certificate and no role; an operator can grant one: `lineate access grant {name} --certificate --project PROJECT`"
                ).into())
            })?,
            (None, None) => {
                return Err(without_credentials("this store is not open to everyone"));
            }
        };
        if caller.has_expired(self.node().time().now()) {
            return Err(Error::Unauthenticated(
                format!("the access of `{}` has expired; an operator can grant it again", caller.principal)
                    .into(),
            ));
        }
        Ok(caller)
    }

    /// Finds the caller of a token that was not granted. Its signature is only verified when it is first sent.
    async fn identify_signed(&self, token: &Token<'_>, known: &Index) -> Result<Arc<Caller>> {
        let now = self.now();
        let identity = match self.providers().and_then(|providers| providers.cached(token.hash, now)) {
            Some(identity) => identity,
            None => Box::pin(self.verify_token(token, now)).await?,
        };
        Ok(known.with_identity(token.hash, &identity, now))
    }

    async fn verify_token(&self, token: &Token<'_>, now: TimestampUs) -> Result<Arc<Identity>> {
        let unknown = |why: &str| Error::Unauthenticated(why.into());
        let signed =
            token.signed().ok_or_else(|| unknown("this store does not know the token, or it was revoked"))?;
        let providers = self.providers().ok_or_else(|| {
            unknown("the token is signed, and this server has no identity provider; see the setting `oidc`")
        })?;
        // A browser whose sign-in cannot be renewed must be able to sign in again, or to send a token instead.
        providers.verify(signed, now).await.map_err(|refusal| {
            match refusal.is_unavailable() && !token.is_cookie {
                true => Error::OutdatedCallers(refusal.to_string()),
                false => Error::Unauthenticated(refusal.to_string().into()),
            }
        })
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
        Sender { name: Some(name), .. } => Ok(Arc::new(Caller::before_grants(Principal(name)))),
        Sender { is_local: true, .. } => Ok(anyone.clone()),
        // The first caller that grants access owns the store.
        _ if insecure && path == GRANT => Err(Error::Forbidden(
            "the first access can only be granted on the machine of the server, or with a certificate".into(),
        )),
        _ if insecure => Ok(anyone.clone()),
        _ => Err(without_credentials("only callers on the machine of the server have access yet")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_machines_need_a_certificate_unless_the_server_is_insecure() {
        const PUSH: &str = "/lineate.v1.Store/Push";
        let anyone = Arc::new(Caller::before_grants(Principal("anyone".into())));
        let identify = |path: &str, sender: &Sender, insecure: bool| {
            identify_before_grants(path, sender.clone(), insecure, &anyone)
        };
        let local = Sender { is_local: true, name: None };
        let ann = Sender { is_local: false, name: Some("ann".into()) };
        let stranger = Sender { is_local: false, name: None };
        for path in [PUSH, GRANT] {
            assert_eq!(identify(path, &local, false).expect("is admitted"), anyone);
            let early = Caller::before_grants(Principal("ann".into()));
            assert_eq!(*identify(path, &ann, false).expect("is admitted"), early);
            assert!(matches!(identify(path, &stranger, false), Err(Error::Unauthenticated(_))), "{path}");
        }
        assert_eq!(identify(PUSH, &stranger, true).expect("is admitted"), anyone);
        assert!(matches!(identify(GRANT, &stranger, true), Err(Error::Forbidden(_))));
    }
}
