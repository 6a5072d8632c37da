//! The code flow, between two nodes that share only their settings.

use std::{collections::BTreeMap, fs};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use url::{Url, form_urlencoded};

use super::{
    after, assert_invalid,
    mock::{Key, Mock, claims},
    now, options,
};
use crate::{
    COOKIE, Callback, ConsoleOptions, FLOW_COOKIE, Identity, ProviderOptions, Providers, cookie_in, is_signed,
};

/// It is only named: no request goes there.
const CONSOLE: &str = "https://db.example.com/store/";

/// What a browser takes to the provider.
pub(super) struct Begun {
    pub(super) query: BTreeMap<String, String>,
    pub(super) cookie: String,
}

pub(super) fn node(mock: &Mock, secret: &str) -> Providers {
    node_with_scope(mock, secret, "groups")
}

fn node_with_scope(mock: &Mock, secret: &str, scope: &str) -> Providers {
    let file = NamedTempFile::new().expect("a file");
    fs::write(&file, format!("{secret}\n")).expect("writes");
    let scopes = vec![scope.to_owned(), "openid".to_owned()];
    let console =
        ConsoleOptions { url: CONSOLE.to_owned(), client_secret_file: file.path().to_owned(), scopes };
    Providers::new(vec![ProviderOptions { console: Some(console), ..options(&mock.issuer) }])
        .expect("is valid")
}

pub(super) fn fields(query: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

pub(super) async fn begin(node: &Providers, next: &str, cookie: Option<&str>) -> Begun {
    let departure = node.consoles()[0].begin(next, cookie, now()).await.expect("begins");
    let query = fields(Url::parse(&departure.location).expect("an address").query().expect("a query"));
    Begun { query, cookie: cookie_in(&departure.set_cookie, FLOW_COOKIE).expect("is set").to_owned() }
}

impl Begun {
    /// Makes the provider answer the code with a token, and returns the query with which the browser comes back.
    fn answer(&self, mock: &Mock, key: &Key, mut changes: Value) -> Callback {
        changes
            .as_object_mut()
            .expect("an object")
            .entry("nonce")
            .or_insert_with(|| json!(self.query["nonce"]));
        mock.answer(
            "/token",
            200,
            json!({"id_token": key.sign(&claims(&mock.issuer, &changes)), "access_token": "a"}).to_string(),
        );
        self.callback(json!({"code": "the-code", "iss": mock.issuer}))
    }

    pub(super) fn callback(&self, mut query: Value) -> Callback {
        query["state"] = json!(self.query["state"]);
        serde_json::from_value(query).expect("a callback")
    }
}

#[tokio::test]
async fn a_browser_begins_on_one_node_and_comes_back_to_another() {
    let (key, start) = (Key::new("one"), now());
    let mock = Mock::start(&key).await;
    let (first, second) = (node(&mock, "secret"), node(&mock, "secret"));
    let begun = begin(&first, "/node?name=view:a", None).await;
    let sent = ["tenant", "client_id", "scope", "redirect_uri"].map(|name| begun.query[name].as_str());
    assert_eq!(sent, ["1", "lineate", "openid groups", "https://db.example.com/store/signin/done"]);
    assert_eq!(
        begin(&first, "/", Some(&begun.cookie)).await.cookie,
        begun.cookie,
        "another tab spoils nothing"
    );

    let callback = begun.answer(&mock, &key, json!({"groups": ["analysts"]}));
    assert_eq!(callback.provider(), "corp");
    let console = &second.consoles()[0];
    let login = console.finish(&callback, Some(&begun.cookie), start).await.expect("finishes");
    assert_eq!(login.location, format!("{CONSOLE}node?name=view:a"));
    let form = fields(&mock.requests("/token")[0]);
    let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, form["code_verifier"].as_bytes()));
    assert_eq!((form["code"].as_str(), &challenge), ("the-code", &begun.query["code_challenge"]));

    let set_cookie = console.begin_session(&login.identity, start).expect("fits");
    assert!(set_cookie.ends_with("; Path=/; Max-Age=3600; Secure; HttpOnly; SameSite=Lax"), "{set_cookie}");
    let value = cookie_in(&set_cookie, COOKIE).expect("is set");
    let expires = after(start, 3_600);
    let expected =
        Identity { user: "user:corp:ann".into(), groups: vec!["group:corp:analysts".into()], expires };
    assert!(is_signed(value));
    assert_eq!(*first.verify(value, start).await.expect("is valid"), expected);
    assert_invalid(first.verify(value, expires).await, "has expired");
    assert_invalid(first.verify(&value[..value.len() - 4], start).await, "not from this store");
    assert_invalid(node(&mock, "another secret").verify(value, start).await, "not from this store");

    let brief = Identity { expires: after(start, 60), ..expected.clone() };
    assert!(console.begin_session(&brief, start).expect("fits").contains("Max-Age=60;"));
    let groups = (0..150).map(|number| format!("group:corp:{number:036}")).collect();
    assert_invalid(console.begin_session(&Identity { groups, ..expected }, start), "150 groups");
}

#[tokio::test]
async fn only_the_browser_that_began_can_finish_with_its_own_token() {
    let key = Key::new("one");
    let mock = Mock::start(&key).await;
    let node = node(&mock, "secret");
    let (begun, other, console) =
        (begin(&node, "", None).await, begin(&node, "", None).await, &node.consoles()[0]);
    let (callback, own) = (begun.answer(&mock, &key, json!({})), Some(begun.cookie.as_str()));
    for (cookie, time) in [(None, now()), (Some(other.cookie.as_str()), now()), (own, after(now(), 900))] {
        assert_invalid(console.finish(&callback, cookie, time).await, "began in another browser");
    }
    for (query, expected) in [
        (json!({"error": "access_denied"}), "has refused: access_denied"),
        (json!({"code": "the-code", "iss": "https://other.example.com"}), "not from the provider"),
    ] {
        assert_invalid(console.finish(&begun.callback(query), own, now()).await, expected);
    }
    assert!(mock.requests("/token").is_empty());
    for (changes, expected) in [
        (json!({"nonce": other.query["nonce"]}), "another sign-in"),
        (json!({"nonce": null}), "another sign-in"),
        (json!({"azp": "other"}), "another sign-in"),
        (json!({"aud": "other"}), "another audience"),
        (json!({"iss": "https://other.example.com"}), "another issuer"),
    ] {
        assert_invalid(console.finish(&begun.answer(&mock, &key, changes), own, now()).await, expected);
    }
    mock.answer("/token", 401, json!({"error": "invalid_client"}).to_string());
    assert_invalid(console.finish(&callback, own, now()).await, "`client_secret_file`");
    mock.answer("/token", 502, String::new());
    assert!(console.finish(&callback, own, now()).await.is_err_and(|refusal| refusal.is_unavailable()));
}

#[tokio::test]
async fn consent_is_asked_for_once_and_only_without_a_refresh_token() {
    let key = Key::new("one");
    let mock = Mock::start(&key).await;
    let node = node_with_scope(&mock, "secret", "offline_access");
    let (first, console, page) =
        (begin(&node, "/sql", None).await, &node.consoles()[0], format!("{CONSOLE}sql"));
    let (callback, own) = (first.answer(&mock, &key, json!({})), Some(first.cookie.as_str()));
    let login = console.finish(&callback, own, now()).await.expect("finishes");
    let query = fields(Url::parse(&login.location).expect("an address").query().expect("a query"));
    let second = Begun { query, cookie: first.cookie.clone() };
    assert!(!first.query.contains_key("prompt") && second.query["prompt"] == "consent");
    let granted = second.answer(&mock, &key, json!({}));
    assert_eq!(console.finish(&granted, own, now()).await.expect("finishes").location, page);

    let [refused, declined] =
        [&first, &second].map(|round| round.callback(json!({"error": "access_denied"})));
    let pages = [&refused, &granted, &declined].map(|answer| console.page_without_consent(answer, own));
    assert_eq!(pages, [None, None, Some(page.clone())]);

    let id_token = key.sign(&claims(&mock.issuer, &json!({"nonce": first.query["nonce"]})));
    mock.answer("/token", 200, json!({"id_token": id_token, "refresh_token": "r"}).to_string());
    assert_eq!(console.finish(&callback, own, now()).await.expect("finishes").location, page);
}

#[tokio::test]
async fn groups_that_the_id_token_lacks_come_from_the_user_info_of_the_same_user() {
    let key = Key::new("one");
    let mock = Mock::start(&key).await;
    let node = node(&mock, "secret");
    for (in_token, status, subject, expected) in [
        (json!(null), 200, json!("ann"), vec!["group:corp:asked"]),
        (json!(null), 200, json!("bob"), vec![]),
        (json!(null), 200, json!(null), vec![]),
        (json!(null), 503, json!("ann"), vec![]),
        (json!(["signed"]), 200, json!("ann"), vec!["group:corp:signed"]),
        (json!([]), 200, json!("ann"), vec![]),
    ] {
        mock.answer("/me", status, json!({"sub": subject, "groups": ["asked"]}).to_string());
        let begun = begin(&node, "", None).await;
        let callback = begun.answer(&mock, &key, json!({"groups": in_token}));
        let login = node.consoles()[0].finish(&callback, Some(&begun.cookie), now()).await.expect("finishes");
        assert_eq!(login.identity.groups, expected, "{in_token} {status} {subject}");
    }
    assert_eq!(mock.requests("/me").len(), 4);
}

#[tokio::test]
async fn a_sign_in_leads_only_to_a_page_of_the_console() {
    let key = Key::new("one");
    let mock = Mock::start(&key).await;
    let node = node(&mock, "secret");
    let long = format!("/sql?statement={}", "x".repeat(2_000));
    for (next, page) in [
        ("/signin/token", "signin/token"),
        ("search?q=a b", "search?q=a%20b"),
        ("/search?q=\r\nx", "search?q=x"),
        ("https://other.example.com/store/sql", ""),
        ("//other.example.com/", ""),
        ("/\\other.example.com/", ""),
        ("\\\\other.example.com/", ""),
        ("/../other", ""),
        ("javascript:alert(1)", ""),
        (long.as_str(), ""),
    ] {
        let begun = begin(&node, next, None).await;
        let callback = begun.answer(&mock, &key, json!({}));
        let login = node.consoles()[0].finish(&callback, Some(&begun.cookie), now()).await.expect(next);
        assert_eq!(login.location, format!("{CONSOLE}{page}"), "{next}");
    }
}
