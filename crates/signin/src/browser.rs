//! The way of a browser through a provider: the code flow (OpenID Connect Core 1.0, section 3.1) with PKCE (RFC 7636), and its cookie.
//!
//! The parameter `state` carries the nonce, the verifier and the page to return to. It is sealed for a random value in a cookie, so it
//! opens on any node, but only for the browser that began. Several tabs share that cookie, and each has its own `state`.
//!
//! Section 11 lets a provider ignore `offline_access` without `prompt=consent`. But that prompt locks people out of Entra ID if only its
//! administrators may consent. So a browser takes a second round with the prompt, and only if the first one gave no refresh token.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lineate_types::{DurationUs, TimestampUs};
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Semaphore;
use url::Url;

use crate::{
    COOKIE, ConsoleOptions, Identity, Refusal, SESSION_PREFIX,
    fetch::{ClientCredentials, Endpoints, Fetcher},
    jwt::Unverified,
    keys,
    options::base_url,
    provider::{Provider, Verified},
    seal::{RANDOM_TEXT_BYTES, Seal, random_text},
    session::{Refresh, Session},
    shown,
};

/// The name of the cookie that ties a sign-in to the browser that began it.
pub const FLOW_COOKIE: &str = "__Host-lineate-flow";

/// How long a person may take at the provider.
const FLOW_LIFETIME: DurationUs = DurationUs(15 * 60 * 1_000_000);
/// The longest life of a sign-in, with all its renewals.
const SIGN_IN_LIFETIME: DurationUs = DurationUs(10 * 3_600 * 1_000_000);
/// The pause after a renewal whose ID token cannot be verified, or whose groups cannot be read. Its key may be new.
const UNVERIFIED_PAUSE: DurationUs = DurationUs(30 * 1_000_000);
/// The errors of RFC 6749, section 5.2. Any other text is not logged, since it could repeat the refresh token.
const TOKEN_ERRORS: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];
/// The longest time for which one ID token counts.
const SESSION_LIFETIME: DurationUs = DurationUs(3_600 * 1_000_000);
/// Browsers drop a cookie whose name and value are longer.
const COOKIE_BYTES: usize = 4_096;
/// The longest page to return to. Providers limit the length of `state`.
const NEXT_BYTES: usize = 1_000;
/// How many codes are exchanged at a time.
const EXCHANGES: usize = 32;
/// A shorter client secret could be guessed from a cookie.
const STRONG_SECRET_BYTES: usize = 24;

/// The console as a client of one provider.
#[derive(Clone)]
pub struct Console {
    provider: Arc<Provider>,
    fetcher: Arc<Fetcher>,
    /// Its path ends with a slash.
    url: Url,
    client: ClientCredentials,
    scope: String,
    flows: Seal,
    pub(crate) sessions: Seal,
    exchanges: Arc<Semaphore>,
}

/// The first step of a sign-in.
pub struct Departure {
    /// The page of the provider to send the browser to.
    pub location: String,
    /// The value of a header `set-cookie`.
    pub set_cookie: String,
}

/// The query with which a provider sends a browser back.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Callback {
    state: String,
    code: Option<String>,
    /// RFC 9207.
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// A person who has signed in at the provider.
pub struct Login {
    /// With all groups that the provider has named.
    pub identity: Identity,
    /// Where to send the browser: to a page of the console, or back to the provider for the consent to renewals.
    pub location: String,
}

/// The refresh token of a [`Login`], if its provider has issued one.
pub struct Renewal(Option<Refresh>);

#[derive(Serialize, Deserialize)]
struct Flow {
    nonce: String,
    verifier: String,
    next: String,
    expires_us: i64,
    /// Whether this is the second round. Release 0.18 does not write it.
    #[serde(default)]
    asks_consent: bool,
}

#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    access_token: Option<String>,
    refresh_token: Option<String>,
    /// In seconds. Keycloak sends it, with 0 for no limit.
    refresh_expires_in: Option<Value>,
    error: Option<String>,
}

impl TokenResponse {
    /// When to renew: halfway to the end of the session or of the refresh token, which leaves time to retry.
    fn due_us(&self, expires: TimestampUs, now: TimestampUs) -> i64 {
        let refresh_s =
            self.refresh_expires_in.as_ref().and_then(Value::as_i64).filter(|seconds| *seconds > 0);
        let refresh_us = refresh_s.unwrap_or(i64::MAX).saturating_mul(1_000_000);
        let life_us = expires.0.saturating_sub(now.0).min(SESSION_LIFETIME.0).min(refresh_us);
        now.0.saturating_add(life_us / 2)
    }
}

impl Callback {
    /// The name of the provider, as far as the browser tells the truth.
    pub fn provider(&self) -> &str {
        self.state.split_once('.').map_or("", |(provider, _)| provider)
    }
}

impl Console {
    /// The value of a header `set-cookie` that signs a browser out.
    pub fn end_session() -> String {
        set_cookie(COOKIE, "", DurationUs(0))
    }

    pub(crate) fn new(
        provider: Arc<Provider>,
        fetcher: Arc<Fetcher>,
        options: &ConsoleOptions,
    ) -> Result<Self, String> {
        let url = base_url("console.url", &format!("{}/", options.url.trim_end_matches('/')))?;
        let secret = String::from_utf8(keys::read(&options.client_secret_file)?).unwrap_or_default();
        let secret = secret.trim_start_matches('\u{feff}').trim().to_owned();
        if secret.is_empty() || secret.contains(char::is_control) {
            return Err(format!(
                "`console.client_secret_file` {} must have one line with the secret of the client",
                options.client_secret_file.display()
            ));
        }
        let asked = options.scopes.iter().flat_map(|scope| scope.split_whitespace());
        let scopes: Vec<&str> =
            std::iter::once("openid").chain(asked.filter(|scope| *scope != "openid")).collect();
        // None of them has a line break.
        let material = format!("{}\n{}\n{}\n{secret}", provider.name, provider.issuer, provider.audience);
        Ok(Self {
            client: ClientCredentials { id: provider.audience.clone(), secret },
            provider,
            fetcher,
            url,
            scope: scopes.join(" "),
            flows: Seal::new("lineate sign-in flow v1", material.as_bytes()),
            sessions: Seal::new("lineate sign-in session v1", material.as_bytes()),
            exchanges: Arc::new(Semaphore::new(EXCHANGES)),
        })
    }

    /// The name of its provider.
    pub fn provider(&self) -> &str {
        self.provider.name.as_str()
    }

    /// Whether the cookies that a browser gets from `host` reach this console. Cookies do not tell ports apart.
    pub fn is_at(&self, host: &str) -> bool {
        Url::parse(&format!("{}://{host}", self.url.scheme()))
            .is_ok_and(|asked| asked.host() == self.url.host())
    }

    /// The address at which a sign-in with this provider begins, and then leads to the page `next`.
    pub fn entrance(&self, next: &str) -> String {
        let query = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("provider", self.provider())
            .append_pair("next", &self.page(next))
            .finish();
        format!("{}signin?{query}", self.url)
    }

    /// Begins a sign-in that leads to the page `next`. `flow_cookie` is the value of [`FLOW_COOKIE`], if the browser has sent it.
    ///
    /// # Errors
    /// The provider has not answered since the server started, or has no page for signing in.
    pub async fn begin(
        &self,
        next: &str,
        flow_cookie: Option<&str>,
        now: TimestampUs,
    ) -> Result<Departure, Refusal> {
        let is_own = |value: &&str| value.len() == RANDOM_TEXT_BYTES && URL_SAFE_NO_PAD.decode(value).is_ok();
        let browser = flow_cookie.filter(is_own).map_or_else(random_text, |value| Ok(value.to_owned()))?;
        Ok(Departure {
            location: self.authorization(self.page(next), &browser, false, now).await?,
            set_cookie: set_cookie(FLOW_COOKIE, &browser, FLOW_LIFETIME),
        })
    }

    /// The page of the provider for one round of the flow. `browser` is the value of [`FLOW_COOKIE`].
    async fn authorization(
        &self,
        next: String,
        browser: &str,
        asks_consent: bool,
        now: TimestampUs,
    ) -> Result<String, Refusal> {
        let mut location = self.endpoints(now).await?.authorization.clone().ok_or_else(|| {
            Refusal::Invalid(format!(
                "the provider `{}` names no `authorization_endpoint` with https://",
                self.provider()
            ))
        })?;
        let flow = Flow {
            nonce: random_text()?,
            verifier: random_text()?,
            next,
            expires_us: now.saturating_add(FLOW_LIFETIME).0,
            asks_consent,
        };
        let state = format!("{}.{}", self.provider(), self.flows.seal(&flow, browser)?);
        location
            .query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client.id)
            .append_pair("redirect_uri", &self.redirect_uri())
            .append_pair("scope", &self.scope)
            .append_pair("state", &state)
            .append_pair("nonce", &flow.nonce)
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&SHA256, flow.verifier.as_bytes())))
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(asks_consent.then_some(("prompt", "consent")));
        Ok(location.into())
    }

    /// Finishes a sign-in that any node has begun.
    ///
    /// # Errors
    /// Another browser began it, or too long ago; the provider refuses the person or the code; its token is invalid; or it does not answer.
    pub async fn finish(
        &self,
        callback: &Callback,
        flow_cookie: Option<&str>,
        now: TimestampUs,
    ) -> Result<Login, Refusal> {
        Ok(self.finish_renewable(callback, flow_cookie, now).await?.0)
    }

    /// Like [`Self::finish`], and also returns the refresh token.
    pub async fn finish_renewable(
        &self,
        callback: &Callback,
        flow_cookie: Option<&str>,
        now: TimestampUs,
    ) -> Result<(Login, Renewal), Refusal> {
        let flow = self.flow_of(callback, flow_cookie).filter(|flow| now.0 < flow.expires_us);
        let Some((flow, browser)) = flow.zip(flow_cookie) else {
            let why = "this sign-in took too long, or began in another browser, or this browser blocks cookies; sign in again";
            return Err(Refusal::Invalid(why.to_owned()));
        };
        if callback.iss.as_ref().is_some_and(|issuer| *issuer != self.provider.issuer) {
            return Err(Refusal::Invalid(format!(
                "the answer is not from the provider `{}`",
                self.provider()
            )));
        }
        let Some(code) = &callback.code else {
            let why = callback
                .error_description
                .as_deref()
                .or(callback.error.as_deref())
                .unwrap_or("it sent no code");
            return Err(Refusal::Invalid(format!(
                "the provider `{}` has refused: {}",
                self.provider(),
                shown(why)
            )));
        };
        let (token, response) = self.exchange(code, &flow.verifier, now).await?;
        let mut verified = self.provider.verify(&Unverified::parse(&token)?, now).await?;
        let claim = |name: &str| verified.claims.get(name).and_then(Value::as_str);
        if claim("nonce") != Some(flow.nonce.as_str())
            || claim("azp").is_some_and(|client| client != self.client.id)
        {
            return Err(Refusal::Invalid(
                "the token of the provider is for another sign-in; sign in again".to_owned(),
            ));
        }
        // A server that cannot reach the endpoint still lets people in whose grants need no group.
        self.complete_groups(&mut verified, &response, now).await;
        let due_us = response.due_us(verified.identity.expires, now);
        let ends_us = now.saturating_add(SIGN_IN_LIFETIME).0;
        let refresh = response.refresh_token.map(|token| Refresh { token, due_us, ends_us });
        let lacks_refresh = refresh.is_none() && self.scope.split(' ').any(|scope| scope == "offline_access");
        if lacks_refresh && flow.asks_consent {
            tracing::warn!(
                provider = self.provider(),
                "a provider issues no refresh token even with consent; allow that there, or remove `offline_access` from `scopes`"
            );
        }
        let location = if lacks_refresh && !flow.asks_consent {
            self.authorization(flow.next, browser, true, now).await?
        } else {
            format!("{}{}", self.url, flow.next)
        };
        Ok((Login { identity: verified.identity, location }, Renewal(refresh)))
    }

    /// The page to go on to, if the callback ends a second round without the consent. The first round has signed the browser in.
    pub fn page_without_consent(&self, callback: &Callback, flow_cookie: Option<&str>) -> Option<String> {
        let flow = self.flow_of(callback, flow_cookie)?;
        (flow.asks_consent && callback.code.is_none()).then(|| format!("{}{}", self.url, flow.next))
    }

    fn flow_of(&self, callback: &Callback, flow_cookie: Option<&str>) -> Option<Flow> {
        self.flows.open(callback.state.split_once('.')?.1, flow_cookie?)
    }

    /// Asks the `userinfo_endpoint` for the groups if the ID token has no claim for them. Logs a failure, and then returns false.
    async fn complete_groups(
        &self,
        verified: &mut Verified,
        response: &TokenResponse,
        now: TimestampUs,
    ) -> bool {
        let address = self.endpoints(now).await.ok().and_then(|endpoints| endpoints.user_info.clone());
        let (None, Some(address), Some(access_token)) =
            (self.provider.groups(&verified.claims), address, &response.access_token)
        else {
            return true;
        };
        let why = match self.fetcher.user_info(&address, access_token).await {
            // Section 5.3.2: the access token could have been exchanged for that of another user.
            Ok(claims) if claims.get("sub") == verified.claims.get("sub") => {
                verified.identity.groups = self.provider.groups(&claims).unwrap_or_default();
                return true;
            }
            Ok(_) => format!("{address} answers with another `sub` than the ID token"),
            Err(why) => why,
        };
        tracing::warn!(provider = self.provider(), %why, "the groups of a sign-in cannot be read");
        false
    }

    /// The value of a header `set-cookie` that signs a browser in, until its token expires and for an hour at most.
    ///
    /// # Errors
    /// The groups do not fit into a cookie.
    pub fn begin_session(&self, identity: &Identity, now: TimestampUs) -> Result<String, Refusal> {
        self.begin_renewable_session(identity, Renewal(None), now)
    }

    /// Like [`Self::begin_session`], but a refresh token that fits into the cookie extends it to ten hours.
    pub fn begin_renewable_session(
        &self,
        identity: &Identity,
        renewal: Renewal,
        now: TimestampUs,
    ) -> Result<String, Refusal> {
        let plain = self.session(identity, now);
        let renewable = Session { refresh: renewal.0, ..plain.clone() };
        for session in [renewable, plain] {
            let value = format!("{SESSION_PREFIX}{}", self.sessions.seal(&session, "")?);
            if COOKIE.len() + value.len() < COOKIE_BYTES {
                return Ok(set_cookie(COOKIE, &value, DurationUs(session.ends().0.saturating_sub(now.0))));
            }
            if session.refresh.is_some() {
                tracing::warn!(
                    provider = self.provider(),
                    "a sign-in will not be renewed, its groups and refresh token exceed a cookie"
                );
            }
        }
        Err(Refusal::Invalid(format!(
            "you are in {} groups that have grants, which is too many for a cookie; an operator can grant the roles to fewer groups",
            identity.groups.len()
        )))
    }

    /// Who has a session. It may have expired.
    pub(crate) fn identity(&self, session: &Session) -> Identity {
        let prefix = self.provider.group_prefix();
        let groups = session.groups.iter().map(|group| format!("{prefix}{group}")).collect();
        Identity { user: session.user.clone(), groups, expires: TimestampUs(session.expires_us) }
    }

    /// Asks the provider for the next session (OpenID Connect Core 1.0, section 12). Only a valid ID token for the same user extends
    /// the sign-in. After a refusal, the next session has no refresh token.
    ///
    /// # Errors
    /// The provider is not available.
    pub(crate) async fn renew(&self, mut session: Session, now: TimestampUs) -> Result<Session, Refusal> {
        let Some(Refresh { token: used, ends_us, .. }) = session.refresh.take() else { return Ok(session) };
        let form = [("grant_type", "refresh_token"), ("refresh_token", used.as_str())];
        let mut response = self.request_tokens(&form, now).await?;
        session.generation = session.generation.saturating_add(1);
        let provider = self.provider();
        let Some(id_token) = response.id_token.take() else {
            let known = response.error.as_deref().filter(|error| TOKEN_ERRORS.contains(error));
            tracing::info!(
                provider,
                why = known.unwrap_or("no ID token"),
                "a provider does not renew a sign-in"
            );
            return Ok(session);
        };
        let token = response.refresh_token.take().unwrap_or(used);
        let checked = match Unverified::parse(&id_token) {
            Ok(parsed) => self.provider.verify(&parsed, now).await,
            Err(why) => Err(why),
        };
        // The old refresh token may be used up, so the next attempt needs the new one.
        let retry =
            |token: String| Some(Refresh { token, due_us: now.saturating_add(UNVERIFIED_PAUSE).0, ends_us });
        let mut verified = match checked {
            Ok(verified) => verified,
            Err(why) => {
                tracing::warn!(provider, %why, "the ID token of a renewal cannot be verified");
                return Ok(Session { refresh: retry(token), ..session });
            }
        };
        let client = verified.claims.get("azp").and_then(Value::as_str);
        if verified.identity.user != session.user || client.is_some_and(|client| client != self.client.id) {
            tracing::warn!(provider, "the ID token of a renewal is for another user or client");
            return Ok(session);
        }
        // An outage neither takes the groups from a person, nor extends them.
        if !self.complete_groups(&mut verified, &response, now).await && !session.groups.is_empty() {
            return Ok(Session { refresh: retry(token), ..session });
        }
        let next = self.session(&verified.identity, now);
        let refresh = Refresh { token, due_us: response.due_us(verified.identity.expires, now), ends_us };
        Ok(Session {
            expires_us: next.expires_us.min(ends_us),
            generation: session.generation,
            refresh: (next.expires_us < ends_us).then_some(refresh),
            ..next
        })
    }

    /// Revokes a refresh token, if the provider offers that (RFC 7009).
    pub(crate) async fn revoke(&self, token: &str, now: TimestampUs) -> Result<(), String> {
        let _permit = self.exchanges.try_acquire().map_err(|_| "too many sign-ins and sign-outs at once")?;
        let endpoints = self.endpoints(now).await.map_err(|why| why.to_string())?;
        let Some(address) = &endpoints.revocation else { return Ok(()) };
        let form = [("token", token), ("token_type_hint", "refresh_token")];
        let (status, _) = self.fetcher.post(address, &endpoints, &self.client, &form).await?;
        if status.is_success() { Ok(()) } else { Err(format!("{address} answers {status}")) }
    }

    /// Whether the secret is so short that a person with a cookie could find it by trying.
    pub fn has_weak_secret(&self) -> bool {
        self.client.secret.len() < STRONG_SECRET_BYTES
    }

    fn session(&self, identity: &Identity, now: TimestampUs) -> Session {
        let prefix = self.provider.group_prefix();
        let groups =
            identity.groups.iter().filter_map(|group| group.strip_prefix(&prefix)).map(str::to_owned);
        let expires_us = identity.expires.min(now.saturating_add(SESSION_LIFETIME)).0;
        Session {
            user: identity.user.clone(),
            groups: groups.collect(),
            expires_us,
            generation: 0,
            refresh: None,
        }
    }

    /// Exchanges a code for an ID token, and returns it with the rest of the response.
    async fn exchange(
        &self,
        code: &str,
        verifier: &str,
        now: TimestampUs,
    ) -> Result<(String, TokenResponse), Refusal> {
        let Ok(_permit) = self.exchanges.try_acquire() else {
            return Err(Refusal::Unavailable(format!(
                "too many sign-ins at once (limit {EXCHANGES}); retry later"
            )));
        };
        let redirect_uri = self.redirect_uri();
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri.as_str()),
            ("code_verifier", verifier),
        ];
        let mut response = self.request_tokens(&form, now).await?;
        match (response.id_token.take(), response.error.take()) {
            (Some(token), _) => Ok((token, response)),
            (None, Some(error)) => {
                let advice = match error.as_str() {
                    "invalid_client" => "an operator must check `audience` and `client_secret_file`",
                    _ => "sign in again",
                };
                let provider = self.provider();
                Err(Refusal::Invalid(format!(
                    "the provider `{provider}` refuses the code ({}); {advice}",
                    shown(&error)
                )))
            }
            (None, None) => Err(self.unavailable("it answers without an ID token")),
        }
    }

    /// Returns the tokens of the provider, or its refusal. Any other answer is an outage.
    async fn request_tokens(
        &self,
        form: &[(&str, &str)],
        now: TimestampUs,
    ) -> Result<TokenResponse, Refusal> {
        let endpoints = self.endpoints(now).await?;
        let address = endpoints
            .token
            .as_ref()
            .ok_or_else(|| self.unavailable("the provider names no `token_endpoint` with https://"))?;
        let (status, body) = self
            .fetcher
            .post(address, &endpoints, &self.client, form)
            .await
            .map_err(|why| self.unavailable(&why))?;
        let is_final = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        match serde_json::from_slice::<TokenResponse>(&body) {
            Ok(response) if status.is_success() => Ok(response),
            Ok(response) if is_final && response.error.is_some() => {
                Ok(TokenResponse { error: response.error, ..TokenResponse::default() })
            }
            _ => Err(self.unavailable(&format!("it answers {status} without an ID token"))),
        }
    }

    fn unavailable(&self, why: &str) -> Refusal {
        Refusal::Unavailable(format!(
            "the provider `{}` is not available: {why}; retry later",
            self.provider()
        ))
    }

    async fn endpoints(&self, now: TimestampUs) -> Result<Arc<Endpoints>, Refusal> {
        let keys = &self.provider.keys;
        if keys.endpoints().is_none() {
            keys.renew(now).await?;
        }
        Ok(keys
            .endpoints()
            .expect("invariant: a console uses discovery, which stores the endpoints before the keys"))
    }

    fn redirect_uri(&self) -> String {
        format!("{}signin/done", self.url)
    }

    /// The part of a page's address after that of the console. It is empty, which is the home page, if `next` leads anywhere else.
    fn page(&self, next: &str) -> String {
        let page =
            self.url.join(next.strip_prefix('/').unwrap_or(next)).ok().filter(|_| !next.starts_with("//"));
        let own = page.as_ref().and_then(|page| page.as_str().strip_prefix(self.url.as_str()));
        own.filter(|own| own.len() <= NEXT_BYTES).unwrap_or_default().to_owned()
    }
}

fn set_cookie(name: &str, value: &str, lifetime: DurationUs) -> String {
    format!("{name}={value}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Lax", lifetime.0 / 1_000_000)
}
