//! All providers of a server.

use std::{fmt, sync::Arc};

use lineate_types::{Hash, TimestampUs, limits};
use tokio::task::JoinHandle;

use crate::{
    Console, Identity, ProviderOptions, Refusal, SESSION_PREFIX,
    cache::Cache,
    fetch::Fetcher,
    jwt::Unverified,
    key_set::Validity,
    keys::{Keys, Source},
    options::base_url,
    provider::Provider,
    renewal::{Cluster, Renewals, SharedSignIn},
    session::Session,
    shown,
};

/// The providers whose tokens a server accepts.
pub struct Providers {
    providers: Vec<Arc<Provider>>,
    consoles: Vec<Console>,
    renewals: Renewals,
    cache: Cache,
}

impl Providers {
    /// Checks the settings, and reads the files that they name. Nothing is fetched yet.
    ///
    /// # Errors
    /// A setting is invalid, or a file cannot be used. The error names the provider and the setting.
    pub fn new(options: Vec<ProviderOptions>) -> Result<Self, String> {
        let mut all = Self {
            providers: Vec::new(),
            consoles: Vec::new(),
            renewals: Renewals::default(),
            cache: Cache::default(),
        };
        for provider in options {
            let name = provider.name.clone();
            all.add(provider).map_err(|why| format!("provider `{name}` of `oidc`: {why}"))?;
        }
        Ok(all)
    }

    /// Who sent a token that was verified before, unless it has expired or the keys have changed. It never waits for a provider.
    pub fn cached(&self, token_hash: Hash, now: TimestampUs) -> Option<Arc<Identity>> {
        self.cache.get(token_hash, now)
    }

    /// Who sent a JWT, or the value of the cookie. If the provider must be asked, it waits for a few seconds at most.
    ///
    /// # Errors
    /// The token is not valid at `now`, or its provider is needed and has not answered yet.
    pub async fn verify(&self, token: &str, now: TimestampUs) -> Result<Arc<Identity>, Refusal> {
        if token.len() > limits::HEADER_BYTES as usize {
            return Err(Refusal::Invalid(format!("the token has more than {} bytes", limits::HEADER_BYTES)));
        }
        let hash = Hash::of(token.as_bytes());
        if let Some(identity) = self.cached(hash, now) {
            return Ok(identity);
        }
        let (identity, validity) = match token.starts_with(SESSION_PREFIX) {
            true => (self.verify_session(token, now).await?, Validity::default()),
            false => {
                let token = Unverified::parse(token)?;
                let verified = self.provider_of(&token)?.verify(&token, now).await?;
                (verified.identity, verified.validity)
            }
        };
        let identity = Arc::new(identity);
        self.cache.insert(hash, identity.clone(), validity, now);
        Ok(identity)
    }

    /// Begins to read the keys and to renew the sign-ins that are due. The tasks end by themselves. A server calls it every second.
    pub fn refresh(&self, now: TimestampUs) -> Vec<JoinHandle<()>> {
        let reading = self.providers.iter().filter_map(|provider| provider.keys.refresh(now));
        reading.chain(self.renewals.refresh(now)).collect()
    }

    /// Whether the sign-in with a token was renewed beyond `now`, and still has these groups. It never waits for a provider.
    pub fn is_renewed(&self, token_hash: Hash, groups: &[String], now: TimestampUs) -> bool {
        self.renewals.get(token_hash).is_some_and(|sign_in| sign_in.keeps(groups, now))
    }

    /// When a verified token ends at the latest. Returns `None` if it is never renewed.
    pub fn renewed_until(&self, token: &str) -> Option<TimestampUs> {
        self.renewals.get(Hash::of(token.as_bytes())).map(|sign_in| sign_in.session().ends())
    }

    /// Shares renewals with the other nodes. A node of a cluster must call it before it takes requests.
    pub fn set_cluster(&self, cluster: Arc<dyn Cluster>) {
        self.renewals.set_cluster(cluster);
    }

    /// Answers [`Cluster::send`] of another node with the newest session, sealed. Returns `None` if this node cannot renew the sign-in.
    pub async fn receive(&self, shared: &SharedSignIn, now: TimestampUs) -> Option<String> {
        let (console, first) = self.open_session(&shared.token)?;
        let sign_in = self.renewals.track(console, &shared.token, &first, now)?;
        self.renewals.receive(&sign_in, shared, now).await
    }

    /// Ends the renewals of a sign-in on all nodes. Its token works until the current ID token expires at the latest.
    pub async fn sign_out(&self, token: &str, now: TimestampUs) {
        let Some((console, first)) = self.open_session(token) else { return };
        let Some(refresh) = &first.refresh else { return };
        if let Some(sign_in) = self.renewals.track(console, token, &first, now) {
            self.renewals.end(&sign_in).await;
        }
        // Nodes that restart forget the sign-out, and would begin again with the first refresh token.
        if let Err(why) = console.revoke(&refresh.token, now).await {
            tracing::warn!(provider = console.provider(), %why, "a refresh token cannot be revoked");
        }
    }

    /// Whether browsers can sign in.
    pub fn has_console(&self) -> bool {
        !self.consoles.is_empty()
    }

    /// The console as a client of each provider that signs browsers in.
    pub fn consoles(&self) -> &[Console] {
        &self.consoles
    }

    fn add(&mut self, options: ProviderOptions) -> Result<(), String> {
        let ProviderOptions { name, issuer, audience, groups_claim, keys_file, console } = options;
        let issuer_url = base_url("issuer", &issuer)?;
        if audience.is_empty() || audience.contains(char::is_control) {
            return Err("`audience` must be the id that the provider has for Lineate".to_owned());
        }
        for other in &self.providers {
            if other.name == name {
                return Err("another provider has this name".to_owned());
            }
            if other.issuer == issuer && other.audience == audience {
                return Err(format!(
                    "`{}` has the same `issuer` and `audience`; remove one of the two",
                    other.name
                ));
            }
        }
        let (source, fetcher) = match keys_file {
            Some(_) if console.is_some() => {
                return Err("`console` needs discovery, which `keys_file` turns off; remove one of the two"
                    .to_owned());
            }
            Some(path) => (Source::File(path), None),
            None => {
                let fetcher = Arc::new(Fetcher::new(&issuer, &issuer_url)?);
                (Source::Discovery(fetcher.clone()), Some(fetcher))
            }
        };
        let keys = Arc::new(Keys::new(name.clone(), source)?);
        let groups_claim = groups_claim.unwrap_or_else(|| "groups".to_owned());
        let provider = Arc::new(Provider { name, issuer, audience, groups_claim, keys });
        if let Some((console, fetcher)) = console.zip(fetcher) {
            self.consoles.push(Console::new(provider.clone(), fetcher, &console)?);
        }
        self.providers.push(provider);
        Ok(())
    }

    /// The provider that a token claims to be from. Providers with the same issuer differ in their audience.
    fn provider_of(&self, token: &Unverified<'_>) -> Result<&Provider, Refusal> {
        let issuer = token.issuer()?;
        let named = self.providers.iter().filter(|provider| provider.issuer == issuer);
        named.min_by_key(|provider| !token.is_for(&provider.audience)).map(Arc::as_ref).ok_or_else(|| {
            Refusal::Invalid(format!(
                "the token is from the issuer `{}`, which is not in the setting `oidc`",
                shown(issuer)
            ))
        })
    }

    async fn verify_session(&self, token: &str, now: TimestampUs) -> Result<Identity, Refusal> {
        let Some((console, first)) = self.open_session(token) else {
            let why = "the sign-in is not from this store, or its client secret has changed; sign in again at /signin";
            return Err(Refusal::Invalid(why.to_owned()));
        };
        match self.renewals.track(console, token, &first, now) {
            Some(sign_in) => self.renewals.identify(&sign_in, now).await,
            None if now.0 < first.expires_us => Ok(console.identity(&first)),
            None => Err(Refusal::Invalid("the sign-in has expired; sign in again at /signin".to_owned())),
        }
    }

    /// The session in a token, with the console that has sealed it.
    fn open_session(&self, token: &str) -> Option<(&Console, Session)> {
        let sealed = token.strip_prefix(SESSION_PREFIX)?;
        self.consoles.iter().find_map(|console| Some((console, console.sessions.open(sealed, "")?)))
    }
}

/// Without secrets.
impl fmt::Debug for Providers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.providers.iter().map(|provider| &provider.name)).finish()
    }
}
