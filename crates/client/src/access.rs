//! Access control.

use bytes::Bytes;
use lineate_proto::v1::{
    Caller, CallerListing, GovernReply, GovernRequest, GrantAccessRequest, ListCallersRequest,
    RevokeAccessRequest, RevokeRoleRequest,
};
use lineate_types::{AccessRole, DurationUs, GrantedRole, is_signed_in_name};

use crate::{Client, Error, Result, Token, change::Change, connect::service};

/// Whether a grant comes with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantToken {
    /// No: the caller has a certificate for its name.
    Never,
    /// Yes, unless the caller has one, or is a user or group of an identity provider.
    IfMissing,
    /// Yes, instead of the one that the caller has.
    New,
}

/// What was granted.
#[derive(Debug, Clone)]
pub struct Granted {
    /// What the caller may do now.
    pub caller: Caller,
    /// The caller's new token, if it got one. It can never be read again.
    pub token: Option<Token>,
}

impl Client {
    /// Grants an additional role to a caller: in this client's project, or in all if it has none. All access of the caller
    /// ends at `expires_us`, or as before.
    ///
    /// # Errors
    /// This client may not do that, the first caller is not an operator of all projects, or the server is unavailable.
    pub async fn grant_access(
        &self,
        caller: &str,
        role: AccessRole,
        token: GrantToken,
        expires_us: Option<i64>,
    ) -> Result<Granted> {
        let (granted, _) =
            self.grant_role(caller, GrantedRole::Ordered(role), &[], token, expires_us).await?;
        Ok(granted)
    }

    /// Like [`Self::grant_access`], for a role of any kind. Only `serve` takes `services`, and needs at least one, and a
    /// client with a project. Also returns those of them that are not defined yet, as `project/name`.
    ///
    /// # Errors
    /// Those of [`Self::grant_access`].
    pub async fn grant_role(
        &self,
        caller: &str,
        role: GrantedRole,
        services: &[String],
        token: GrantToken,
        expires_us: Option<i64>,
    ) -> Result<(Granted, Vec<String>)> {
        let new = match token {
            GrantToken::Never => None,
            GrantToken::IfMissing if is_signed_in_name(caller) => None,
            GrantToken::IfMissing | GrantToken::New => Some(Token::random()?),
        };
        let hash = new.as_ref().map(|token| Bytes::copy_from_slice(token.hash().as_bytes()));
        let request = GrantAccessRequest {
            caller: caller.to_owned(),
            role: role.to_string(),
            projects: self.project.iter().map(ToString::to_string).collect(),
            token_hash: hash.unwrap_or_default(),
            replace_token: token == GrantToken::New,
            expires_us,
            position: None,
            services: services.to_vec(),
        };
        let change = Change::new(self, "grant", &request)?;
        let granted = change
            .send(|attempt, position| {
                let mut access = service!(attempt, access_client::AccessClient);
                let request = GrantAccessRequest { position, ..request.clone() };
                async move { access.grant(request).await }
            })
            .await?;
        let caller = granted.caller.ok_or_else(|| Error::answer("a grant without its caller"))?;
        Ok((Granted { caller, token: new.filter(|_| granted.has_new_token) }, granted.undefined_services))
    }

    /// Governs a project: its reads are recorded and kept for `keep`, and its writers can no longer remove rows. `None` ends that.
    ///
    /// # Errors
    /// This client may not do that, there is nothing to end, or the server is unavailable.
    pub async fn govern(&self, project: &str, keep: Option<DurationUs>) -> Result<GovernReply> {
        let keep_us = keep.map(|keep| keep.0);
        let request =
            GovernRequest { project: project.to_owned(), keep_us, stop: keep.is_none(), position: None };
        let change = Change::new(self, "govern", &request)?;
        change
            .send(|attempt, position| {
                let mut governance = service!(attempt, governance_client::GovernanceClient);
                let request = GovernRequest { position, ..request.clone() };
                async move { governance.govern(request).await }
            })
            .await
    }

    /// Lists all callers, and the governed projects.
    ///
    /// # Errors
    /// This client may not do that, or the server is unavailable.
    pub async fn list_callers(&self) -> Result<CallerListing> {
        self.retry()
            .read(|attempt| {
                let mut access = service!(attempt, access_client::AccessClient);
                async move { access.list(ListCallersRequest {}).await }
            })
            .await
    }

    /// Revokes all roles and the token of a caller.
    ///
    /// # Errors
    /// There is no such caller, it is the last operator, or the server is unavailable.
    pub async fn revoke_access(&self, caller: &str) -> Result<()> {
        let request = RevokeAccessRequest { caller: caller.to_owned(), position: None };
        let change = Change::new(self, "revoke", &request)?;
        change
            .send(|attempt, position| {
                let mut access = service!(attempt, access_client::AccessClient);
                let request = RevokeAccessRequest { position, ..request.clone() };
                async move { access.revoke(request).await }
            })
            .await?;
        Ok(())
    }

    /// Revokes the roles that a caller has for one project. It keeps its other roles and its token. Returns what it may still do, unless
    /// all its access was revoked meanwhile.
    ///
    /// # Errors
    /// There is no such caller or role, or the server is unavailable.
    pub async fn revoke_role(&self, caller: &str, project: &str) -> Result<Option<Caller>> {
        let request =
            RevokeRoleRequest { caller: caller.to_owned(), project: project.to_owned(), position: None };
        let change = Change::new(self, "revoke role", &request)?;
        let revoked = change
            .send(|attempt, position| {
                let mut roles = service!(attempt, roles_client::RolesClient);
                let request = RevokeRoleRequest { position, ..request.clone() };
                async move { roles.revoke(request).await }
            })
            .await?;
        Ok(revoked.caller)
    }
}
