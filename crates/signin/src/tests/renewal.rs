//! Renewals of a sign-in whose ID tokens last five minutes.

use std::{
    collections::BTreeSet,
    pin::Pin,
    sync::{Arc, Weak},
};

use lineate_types::{Hash, TimestampUs};
use serde_json::{Value, json};

use super::{
    after, assert_invalid,
    browser::{begin, fields, node},
    mock::{Key, Mock, claims},
    now, refresh,
};
use crate::{COOKIE, Cluster, Identity, Providers, Refusal, SESSION_PREFIX, SharedSignIn, cookie_in};

/// A person who has signed in. Times are in seconds since then.
struct Day {
    key: Key,
    mock: Mock,
    node: Arc<Providers>,
    start: TimestampUs,
    token: String,
}

/// The other node of a cluster of two.
struct Link {
    leads: bool,
    other: Weak<Providers>,
    now: TimestampUs,
}

impl Cluster for Link {
    fn leads(&self) -> bool {
        self.leads
    }

    fn send(&self, shared: SharedSignIn) -> Pin<Box<dyn Future<Output = Vec<String>> + Send + '_>> {
        Box::pin(async move {
            let Some(other) = self.other.upgrade() else { return Vec::new() };
            other.receive(&shared, self.now).await.into_iter().collect()
        })
    }
}

impl Day {
    async fn begin(refresh_token: &str) -> Self {
        let key = Key::new("one");
        let mock = Mock::start(&key).await;
        mock.answer("/me", 200, json!({"sub": "ann"}).to_string());
        let node = Arc::new(node(&mock, "secret"));
        let begun = begin(&node, "", None).await;
        let day = Self { key, mock, node, start: now(), token: String::new() };
        day.issue(300, Some(refresh_token), json!({"nonce": begun.query["nonce"], "groups": ["old"]}));
        let (console, callback) = (day.node.consoles()[0].clone(), begun.callback(json!({"code": "c"})));
        let (login, renewal) =
            console.finish_renewable(&callback, Some(&begun.cookie), day.start).await.expect("finishes");
        let set_cookie = console.begin_renewable_session(&login.identity, renewal, day.start).expect("fits");
        Self { token: cookie_in(&set_cookie, COOKIE).expect("is set").to_owned(), ..day }
    }

    /// Sets the next answer of the provider.
    fn issue(&self, expires_s: i64, refresh_token: Option<&str>, mut changes: Value) {
        changes["exp"] = json!(self.at(expires_s).0 / 1_000_000);
        let id_token = self.key.sign(&claims(&self.mock.issuer, &changes));
        let mut answer =
            json!({"id_token": id_token, "refresh_token": refresh_token, "refresh_expires_in": 1_800});
        answer["access_token"] = json!("a");
        self.mock.answer("/token", 200, answer.to_string());
    }

    fn at(&self, seconds: i64) -> TimestampUs {
        after(self.start, seconds)
    }

    async fn verify(&self, seconds: i64) -> Result<Arc<Identity>, Refusal> {
        self.node.verify(&self.token, self.at(seconds)).await
    }

    /// The refresh tokens that the provider has received.
    fn used(&self) -> Vec<String> {
        self.mock.requests("/token").iter().filter_map(|form| fields(form).remove("refresh_token")).collect()
    }
}

fn link(leader: &Arc<Providers>, follower: &Arc<Providers>, now: TimestampUs) {
    leader.set_cluster(Arc::new(Link { leads: true, other: Arc::downgrade(follower), now }));
    follower.set_cluster(Arc::new(Link { leads: false, other: Arc::downgrade(leader), now }));
}

#[tokio::test]
async fn a_sign_in_rereads_its_groups_and_ends_after_ten_hours() {
    let day = Day::begin("r0").await;
    assert_eq!(day.verify(0).await.expect("is valid").groups, ["group:corp:old"]);
    day.issue(600, None, json!({"groups": ["new:a"]}));
    assert_eq!(day.verify(300).await.expect("is renewed").groups, ["group:corp:new:a"]);
    let hash = Hash::of(day.token.as_bytes());
    let keeps =
        |group: &str, seconds| day.node.is_renewed(hash, &[format!("group:corp:{group}")], day.at(seconds));
    assert_eq!([keeps("new:a", 300), keeps("old", 300), keeps("new:a", 600)], [true, false, false]);

    day.issue(36_200, None, json!({}));
    assert_eq!(day.verify(35_900).await.expect("is renewed").expires, day.at(36_000));
    assert_invalid(day.verify(36_000).await, "has expired");
    assert_eq!(day.used(), ["r0", "r0"]);
}

#[tokio::test]
async fn an_idle_sign_in_is_renewed_before_either_token_expires() {
    let day = Day::begin("r0").await;
    day.verify(0).await.expect("is valid");
    day.issue(7_200, Some("r1"), json!({}));
    for (seconds, renewals) in [(140, 0), (150, 1), (1_049, 1), (1_050, 2), (36_000, 2)] {
        refresh(&day.node, day.at(seconds)).await;
        assert_eq!(day.used().len(), renewals, "after {seconds} s");
    }
}

#[tokio::test]
async fn nodes_use_each_refresh_token_once() {
    let day = Day::begin("r0").await;
    let follower = Arc::new(node(&day.mock, "secret"));
    link(&day.node, &follower, day.at(300));
    day.issue(600, Some("r1"), json!({}));
    let (one, two, three) =
        tokio::join!(day.verify(300), day.verify(300), follower.verify(&day.token, day.at(300)));
    assert!(one.is_ok() && two.is_ok() && three.is_ok());

    // A leader that has just started learns the refresh token from the follower.
    let restarted = Arc::new(node(&day.mock, "secret"));
    link(&restarted, &follower, day.at(600));
    day.issue(900, Some("r2"), json!({}));
    restarted.verify(&day.token, day.at(600)).await.expect("is renewed");
    drop(restarted);
    follower.verify(&day.token, day.at(600)).await.expect("has the result");
    assert!(follower.verify(&day.token, day.at(900)).await.is_err_and(|refusal| refusal.is_unavailable()));
    assert_eq!(day.used(), ["r0", "r1"]);
}

#[tokio::test]
async fn only_an_id_token_for_the_same_user_extends_a_sign_in() {
    for (status, answer) in [(400, json!({"error": "invalid_grant"})), (200, json!({"refresh_token": "r1"}))]
    {
        let day = Day::begin("r0").await;
        day.mock.answer("/token", status, answer.to_string());
        assert_invalid(day.verify(300).await, "does not renew it");
        assert_invalid(day.verify(400).await, "does not renew it");
        assert_eq!(day.used(), ["r0"]);
    }
    for changes in [json!({"sub": "bob"}), json!({"azp": "other"})] {
        let day = Day::begin("r0").await;
        day.issue(600, None, changes);
        assert_invalid(day.verify(300).await, "does not renew it");
    }
}

#[tokio::test]
async fn an_outage_suspends_a_sign_in_until_it_is_renewed() {
    let day = Day::begin("r0").await;
    for (seconds, status) in [(300, 503), (301, 503), (310, 429)] {
        day.mock.answer("/token", status, json!({"error": "later"}).to_string());
        assert!(day.verify(seconds).await.is_err_and(|refusal| refusal.is_unavailable()));
    }
    day.issue(600, Some("r1"), json!({"aud": "other"}));
    assert!(day.verify(320).await.is_err());
    day.issue(600, Some("r2"), json!({}));
    day.verify(350).await.expect("is renewed");
    assert_eq!(day.used(), ["r0", "r0", "r0", "r1"]);
}

#[tokio::test]
async fn only_a_sign_in_with_groups_waits_for_the_user_info() {
    let day = Day::begin("r0").await;
    day.mock.answer("/me", 503, String::new());
    day.issue(600, Some("r1"), json!({}));
    assert!(day.verify(300).await.is_err_and(|refusal| refusal.is_unavailable()));
    day.mock.answer("/me", 200, json!({"sub": "ann", "groups": ["new"]}).to_string());
    assert_eq!(day.verify(330).await.expect("is renewed").groups, ["group:corp:new"]);
    assert_eq!(day.used(), ["r0", "r1"]);

    day.mock.answer("/me", 200, json!({"sub": "ann"}).to_string());
    day.issue(900, None, json!({}));
    assert!(day.verify(600).await.expect("is renewed").groups.is_empty());
    day.mock.answer("/me", 503, String::new());
    day.issue(1_200, None, json!({}));
    assert_eq!(day.verify(900).await.expect("is renewed").expires.0 / 1_000_000, day.at(1_200).0 / 1_000_000);
}

#[tokio::test]
async fn a_refresh_token_that_exceeds_the_cookie_is_left_out() {
    let day = Day::begin(&"r".repeat(4_000)).await;
    day.verify(0).await.expect("is valid");
    assert_invalid(day.verify(300).await, "has expired");
}

#[tokio::test]
async fn signing_out_on_one_node_ends_the_renewals_on_all() {
    for reaches_leader in [true, false] {
        let day = Day::begin("r0").await;
        day.issue(600, Some("r1"), json!({}));
        day.verify(300).await.expect("is renewed");
        let follower = Arc::new(node(&day.mock, "secret"));
        if reaches_leader {
            link(&day.node, &follower, day.at(310));
        }
        follower.sign_out(&day.token, day.at(310)).await;
        if !reaches_leader {
            link(&day.node, &follower, day.at(450));
        }
        refresh(&day.node, day.at(450)).await;
        assert_invalid(day.verify(600).await, "signed out");
        assert_invalid(follower.verify(&day.token, day.at(600)).await, "signed out");
        assert_eq!(day.used(), ["r0"]);
        assert_eq!(day.mock.requests("/revoke"), ["token=r0&token_type_hint=refresh_token"]);
    }
}

#[tokio::test]
async fn retries_leave_a_turn_for_every_sign_in() {
    let day = Day::begin("r0").await;
    let seal = &day.node.consoles()[0].sessions;
    let mut session: Value = seal.open(&day.token[SESSION_PREFIX.len()..], "").expect("opens");
    for number in 0..70 {
        session["refresh"]["token"] = json!(format!("r{number}"));
        let token = format!("{SESSION_PREFIX}{}", seal.seal(&session, "").expect("seals"));
        day.node.verify(&token, day.start).await.expect("is valid");
    }
    day.mock.answer("/token", 503, String::new());
    refresh(&day.node, day.at(150)).await;
    refresh(&day.node, day.at(160)).await;
    assert_eq!(day.used().into_iter().collect::<BTreeSet<_>>().len(), 70);
}
