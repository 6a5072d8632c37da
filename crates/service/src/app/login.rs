//! The caller of a connection whose protocol has no place for a token in each request, such as that of a Redis client.

use std::{net::IpAddr, sync::Arc};

use lineate_state::access::Callers;

use crate::{
    App, Error, Result,
    access::{Sender, refused_tokens, token::Token},
    routes,
};

/// The credentials of a connection, and the app for its lookups. A change of access, and the end of a signed token, apply from
/// the next lookup on.
pub struct Login {
    /// The app of the server, whose caller may do nothing.
    server: App,
    sender: Sender,
    address: Option<IpAddr>,
    /// Its token, if it sent one.
    token: Option<Token<'static>>,
    admitted: Option<Admitted>,
}

/// A client that may look features up.
struct Admitted {
    app: App,
    /// The version of the access list that the caller was last checked against.
    checked: Arc<Callers>,
}

impl Login {
    /// A client that has not sent a token.
    pub fn new(server: App, sender: Sender) -> Self {
        Self { server, sender, address: None, token: None, admitted: None }
    }

    /// The same client, with the address that is logged if its token is refused.
    #[must_use]
    pub fn with_address(self, address: Option<IpAddr>) -> Self {
        Self { address, ..self }
    }

    /// Authenticates the connection with a token. If the token is refused, nothing changes.
    ///
    /// # Errors
    /// No caller has this token.
    pub async fn show(&mut self, token: &[u8]) -> Result<()> {
        if self.server.node().access().callers().is_empty() {
            let refusal = "no access was granted yet, so there are no tokens; connect without a password";
            if Box::pin(self.server.newest_callers(refusal)).await?.is_empty() {
                return Err(Error::Unauthenticated(refusal.into()));
            }
        }
        let mut next = Self::new(self.server.clone(), self.sender.clone()).with_address(self.address);
        next.token = Some(Token::of_password(token));
        next.app().await.inspect_err(|refusal| refused_tokens::log(self.address, refusal))?;
        *self = next;
        Ok(())
    }

    /// The app of the server.
    pub(crate) fn server(&self) -> &App {
        &self.server
    }

    /// Forgets the token.
    pub fn forget(&mut self) {
        (self.token, self.admitted) = (None, None);
    }

    /// The app for a lookup, if nothing changed since the last one.
    pub fn current(&self) -> Option<&App> {
        let Admitted { app, checked } = self.admitted.as_ref()?;
        let (node, caller) = (self.server.node(), app.caller());
        let has_expired = caller.is_granted() && caller.has_expired(node.time().now());
        (Arc::ptr_eq(checked, &node.access().callers()) && !has_expired).then_some(app)
    }

    /// The app for a lookup.
    ///
    /// # Errors
    /// The client may not look anything up.
    pub async fn app(&mut self) -> Result<App> {
        if let Some(app) = self.current() {
            return Ok(app.clone());
        }
        let checked = self.server.node().access().callers();
        let (token, sender) = (self.token.as_ref(), self.sender.clone());
        let app = self.server.admit_to(&routes::LOOKUP, token, sender, checked.clone()).await?;
        self.admitted = Some(Admitted { app: app.clone(), checked });
        Ok(app)
    }
}
