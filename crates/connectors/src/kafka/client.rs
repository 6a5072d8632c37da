//! Clients of librdkafka for one topic: their settings, requests and events.
//!
//! `rdkafka` has no safe call for the id of a topic, nor for the offset at which a partition ends. librdkafka tells both in its texts,
//! so they are read from there. `Cargo.lock` fixes its release, and a test here fails if the texts change.

use std::{
    collections::BTreeMap,
    error::Error,
    mem,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use lineate_sources::reader::Failure;
use rdkafka::{
    ClientConfig, ClientContext, Offset, TopicPartitionList,
    client::OAuthToken,
    config::RDKafkaLogLevel,
    consumer::{BaseConsumer, Consumer, ConsumerContext},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};

use super::oauth::{self, OAuth};

/// How long one request waits for its answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// For how long a failed request is sent again, which covers the election of another leader. Then it is an outage.
const RETRY_FOR: Duration = Duration::from_secs(6);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The longest name that Kafka allows for a topic.
const NAME_BYTES: usize = 249;
/// By how many of its first bytes a token is recognised in an error.
const TOKEN_START_BYTES: usize = 16;
/// What librdkafka prints for a topic without an id.
const NO_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";

/// Settings that the options of a connection can change.
const DEFAULTS: [(&str, &str); 10] = [
    ("client.id", "lineate"),
    // librdkafka assigns partitions only with a group. It asks for its coordinator, but never joins it, and works if that is refused.
    ("group.id", "lineate"),
    // OpenSSL that is compiled in does not know where the system has its authorities.
    ("ssl.ca.location", "probe"),
    ("check.crcs", "true"),
    // These three bound what is fetched ahead, for all partitions together.
    ("queued.max.messages.kbytes", "16384"),
    ("queued.min.messages", "65536"),
    ("fetch.max.bytes", "4194304"),
    // By default, a full queue would pause fetching for a second.
    ("fetch.queue.backoff.ms", "10"),
    // A new client can wait for half of this before its second connection. It doubles with each failure.
    ("reconnect.backoff.ms", "20"),
    // The end of a partition is only reported after a fetch has waited this long.
    ("fetch.wait.max.ms", "100"),
];
/// Settings that replace those of a connection.
const FORCED: [(&str, &str); 8] = [
    ("isolation.level", "read_committed"),
    ("auto.offset.reset", "error"),
    ("allow.auto.create.topics", "false"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("enable.partition.eof", "true"),
    ("debug", "topic"),
    ("log.thread.name", "false"),
];
/// Other names for settings that a connection cannot change.
const ALIASES: [&str; 2] = ["metadata.broker.list", "topic.auto.offset.reset"];

/// A topic, and how to reach it.
pub(super) struct Topic {
    pub(super) name: String,
    config: ClientConfig,
    oauth: Option<Arc<OAuth>>,
}

/// A connection to the brokers of a topic.
pub(super) struct Client {
    consumer: BaseConsumer<Reports>,
    topic: String,
}

/// What a consumer gets next.
pub(super) enum Polled<'a> {
    Message(BorrowedMessage<'a>),
    /// All messages of a partition before this offset have been polled, except those of aborted transactions.
    End {
        partition: i32,
        offset: i64,
    },
}

/// What librdkafka has reported. It calls back inside of `poll`.
#[derive(Default)]
struct Reports {
    /// The id that was expected, or else the first one.
    id: OnceLock<String>,
    has_other_id: AtomicBool,
    /// The text of the last error or lost connection.
    reason: Mutex<String>,
    count: AtomicU64,
    oauth: Option<Arc<OAuth>>,
    /// The last two tokens. A broker can repeat one when it refuses it.
    tokens: Mutex<[String; 2]>,
}

impl Topic {
    pub(super) fn new(name: &str, brokers: &str, options: BTreeMap<String, String>) -> Result<Self, Failure> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(Failure::outage(format!(
                "the name of a topic has up to {NAME_BYTES} letters, digits, `.`, `_` and `-`; correct `topic`"
            )));
        }
        let mut config = ClientConfig::new();
        for (setting, value) in DEFAULTS {
            config.set(setting, value);
        }
        for (setting, value) in
            options.into_iter().filter(|(setting, _)| !ALIASES.contains(&setting.as_str()))
        {
            config.set(setting, value);
        }
        for (setting, value) in FORCED {
            config.set(setting, value);
        }
        config.set("bootstrap.servers", brokers).set_log_level(RDKafkaLogLevel::Debug);
        Ok(Self { name: name.to_owned(), config, oauth: None })
    }

    pub(super) fn with_oauth(self, oauth: Option<OAuth>) -> Self {
        Self { oauth: oauth.map(Arc::new), ..self }
    }

    /// A client for partitions and offsets. It has its own connections, because a broker answers nothing else on one while a fetch waits.
    pub(super) fn observer(&self) -> Result<Client, Failure> {
        let mut config = self.config.clone();
        // Its ends include open transactions, so the messages that wait behind one are lag. It never fetches.
        config.remove("group.id").set("isolation.level", "read_uncommitted");
        let observer = self.client(&config, None)?;
        // librdkafka asks for the first token in a report, and does not connect without one.
        if self.oauth.is_some() {
            observer.take_reports()?;
        }
        Ok(observer)
    }

    /// A client that fetches some partitions, each from an offset on. It fails before the first message of a topic with another id.
    pub(super) fn consumer(
        &self,
        id: Option<&str>,
        offsets: impl Iterator<Item = (i32, i64)>,
    ) -> Result<Client, Failure> {
        let client = self.client(&self.config, id)?;
        let list = client.list(offsets.map(|(partition, offset)| (partition, Offset::Offset(offset))));
        list.and_then(|list| client.consumer.assign(&list)).map_err(|error| client.outage(&error))?;
        Ok(client)
    }

    fn client(&self, config: &ClientConfig, id: Option<&str>) -> Result<Client, Failure> {
        // Started by librdkafka, OpenSSL would free its tables when the program ends, and crash the threads that still use them.
        openssl_sys::init();
        let id = id.map_or_else(OnceLock::new, |id| OnceLock::from(id.to_owned()));
        let created: KafkaResult<BaseConsumer<Reports>> =
            config.create_with_context(Reports { id, oauth: self.oauth.clone(), ..Reports::default() });
        let consumer = created.map_err(|error| {
            let why = match error {
                // The error also has the value, which can be a secret.
                KafkaError::ClientConfig(_, why, _, _) | KafkaError::ClientCreation(why) => why,
                other => other.to_string(),
            };
            Failure::outage(format!("librdkafka refuses the `options` of the connection: {why}"))
        })?;
        Ok(Client { consumer, topic: self.name.clone() })
    }
}

impl Client {
    /// Waits for a message or the end of a partition. It can return `None` before the time is over.
    pub(super) fn poll(&self, wait: Duration) -> Result<Option<Polled<'_>>, Failure> {
        let polled = self.consumer.poll(wait);
        // librdkafka would go on in a recreated topic at the old offsets. It logs the new id before it fetches from there.
        if self.consumer.context().has_other_id.load(Ordering::Relaxed) {
            return Err(self.changed());
        }
        match polled {
            None => Ok(None),
            Some(Ok(message)) => Ok(Some(Polled::Message(message))),
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                let text = self.consumer.context().replace_reason("");
                let offset =
                    word_after(&text, "end of partition at offset ").and_then(|word| word.parse().ok());
                let offset =
                    offset.ok_or_else(|| Failure::outage(format!("librdkafka names no offset: {text}")))?;
                Ok(Some(Polled::End { partition, offset }))
            }
            Some(Err(error)) if error.rdkafka_error_code().is_some_and(is_harmless) => Ok(None),
            // After some errors, such as a wrong checksum, librdkafka would skip messages.
            Some(Err(error)) => Err(self.outage(&error)),
        }
    }

    /// The id of the topic, if its brokers have ids. It is known after [`Self::partitions`].
    pub(super) fn id(&self) -> Option<String> {
        self.consumer.context().id.get().cloned()
    }

    /// Asks how many partitions the topic has.
    pub(super) fn partitions(&self) -> Result<usize, Failure> {
        let metadata =
            self.ask(|| self.consumer.fetch_metadata(Some(self.topic.as_str()), REQUEST_TIMEOUT))?;
        let code = match metadata.topics().first().map(|topic| (topic.error(), topic)) {
            Some((None, topic)) => return Ok(topic.partitions().len()),
            Some((Some(error), _)) => Code::from(error),
            None => Code::UnknownTopicOrPartition,
        };
        Err(self.outage(&KafkaError::MetadataFetch(code)))
    }

    /// Asks for the earliest offset of each partition.
    pub(super) fn starts(&self, partitions: usize) -> Result<Vec<i64>, Failure> {
        self.bounds(partitions, Offset::Beginning)
    }

    /// Asks for the offset that the next message of each partition gets.
    pub(super) fn ends(&self, partitions: usize) -> Result<Vec<i64>, Failure> {
        self.bounds(partitions, Offset::End)
    }

    /// Asks for the first offset of each partition whose message has at least this timestamp, if there is one.
    pub(super) fn offsets_since(&self, partitions: usize, time_ms: i64) -> Result<Vec<Option<i64>>, Failure> {
        self.offsets(partitions, Offset::Offset(time_ms.max(0)))
    }

    /// The failure for a sign that the position no longer fits the topic. The next reader finds out what has happened.
    pub(super) fn changed(&self) -> Failure {
        Failure::outage(format!(
            "topic `{}` no longer continues at the position of the source; the next attempt finds out why",
            self.topic
        ))
    }

    fn bounds(&self, partitions: usize, bound: Offset) -> Result<Vec<i64>, Failure> {
        let offsets: Option<Vec<i64>> = self.offsets(partitions, bound)?.into_iter().collect();
        offsets.ok_or_else(|| self.outage(&KafkaError::OffsetFetch(Code::OffsetNotAvailable)))
    }

    fn offsets(&self, partitions: usize, at: Offset) -> Result<Vec<Option<i64>>, Failure> {
        self.ask(|| {
            let asked = self.list((0..).take(partitions).map(|partition| (partition, at)))?;
            let answer = self.consumer.offsets_for_times(asked, REQUEST_TIMEOUT)?;
            let mut offsets = Vec::with_capacity(partitions);
            for partition in answer.elements() {
                partition.error()?;
                offsets.push(partition.offset().to_raw().filter(|offset| *offset >= 0));
            }
            Ok(offsets)
        })
    }

    fn list(&self, offsets: impl Iterator<Item = (i32, Offset)>) -> KafkaResult<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for (partition, offset) in offsets {
            list.add_partition(&self.topic, partition).set_offset(offset)?;
        }
        Ok(list)
    }

    /// Sends a request of an observer, several times if need be.
    fn ask<T>(&self, request: impl Fn() -> KafkaResult<T>) -> Result<T, Failure> {
        let since = Instant::now();
        loop {
            let answer = request();
            self.take_reports()?;
            match answer {
                Ok(answer) => {
                    self.consumer.context().replace_reason("");
                    return Ok(answer);
                }
                Err(error) if since.elapsed() > RETRY_FOR => return Err(self.outage(&error)),
                Err(_) => thread::sleep(RETRY_PAUSE),
            }
        }
    }

    /// Handles all that librdkafka has reported to an observer. `poll` returns nothing for a report, so they are counted.
    fn take_reports(&self) -> Result<(), Failure> {
        let count = || self.consumer.context().count.load(Ordering::Relaxed);
        loop {
            let before = count();
            self.poll(Duration::ZERO)?;
            if count() == before {
                return Ok(());
            }
        }
    }

    fn outage(&self, error: &KafkaError) -> Failure {
        let topic = &self.topic;
        let reason = Some(self.consumer.context().replace_reason("")).filter(|reason| !reason.is_empty());
        let reason = self.consumer.context().without_tokens(reason.unwrap_or_else(|| error.to_string()));
        Failure::outage(match error.rdkafka_error_code() {
            Some(Code::AutoOffsetReset) => return self.changed(),
            Some(Code::UnknownTopicOrPartition | Code::UnknownTopic) => {
                format!("Kafka has no topic `{topic}`; create it, or correct `topic`")
            }
            Some(Code::TopicAuthorizationFailed) => {
                format!(
                    "Kafka refuses topic `{topic}` to the user of the connection; allow it the operation Read"
                )
            }
            Some(
                Code::Authentication | Code::SSL | Code::BrokerTransportFailure | Code::OperationTimedOut,
            ) => {
                format!(
                    "Kafka cannot be reached: {reason}; check the brokers, options and secrets of the connection"
                )
            }
            _ => format!("topic `{topic}` cannot be read: {reason}"),
        })
    }
}

impl Reports {
    fn without_tokens(&self, text: String) -> String {
        let tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        // librdkafka cuts long texts, so the start of a token is enough.
        let starts = tokens
            .iter()
            .filter(|token| !token.is_empty())
            .map(|token| token.get(..TOKEN_START_BYTES).unwrap_or(token));
        let first = starts.filter_map(|start| text.find(start)).min();
        match first {
            Some(at) => format!("{}***", &text[..at]),
            None => text,
        }
    }

    fn replace_reason(&self, reason: &str) -> String {
        mem::replace(&mut *self.reason.lock().unwrap_or_else(PoisonError::into_inner), reason.to_owned())
    }
}

impl ClientContext for Reports {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        self.count.fetch_add(1, Ordering::Relaxed);
        let provider =
            self.oauth.as_ref().ok_or_else(|| format!("OAuth needs the option `{}`", oauth::URL))?;
        let new = provider.token()?;
        let mut tokens = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        tokens.swap(0, 1);
        tokens[0].clone_from(&new.token);
        Ok(new)
    }

    fn log(&self, _: RDKafkaLogLevel, facility: &str, text: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        // A broker that hangs up, as it does without the right `security.protocol`, causes no error with a reason.
        if facility == "FAIL" {
            self.replace_reason(text);
        }
        // `Topic NAME changed id from OLD to NEW`, also for the first id.
        let id = text.split_once(" changed id from ").and_then(|(_, ids)| word_after(ids, " to "));
        if id.is_some_and(|id| id != NO_ID && self.id.get_or_init(|| id.to_owned()) != id) {
            self.has_other_id.store(true, Ordering::Relaxed);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        // It follows the error that says why.
        if error.rdkafka_error_code() != Some(Code::AllBrokersDown) {
            self.replace_reason(reason);
        }
    }
}

impl ConsumerContext for Reports {}

/// Whether reading goes on after an error. librdkafka connects again by itself, and an observer notices if that takes too long.
const fn is_harmless(code: Code) -> bool {
    matches!(
        code,
        Code::BrokerTransportFailure
            | Code::AllBrokersDown
            | Code::Resolve
            | Code::OperationTimedOut
            | Code::GroupAuthorizationFailed
            | Code::CoordinatorLoadInProgress
            | Code::CoordinatorNotAvailable
            | Code::NotCoordinator
    )
}

fn word_after<'a>(text: &'a str, before: &str) -> Option<&'a str> {
    text.split_once(before)?.1.split(' ').next()
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;

    use super::*;

    fn next_end(consumer: &Client) -> Result<(i32, i64), Failure> {
        let since = Instant::now();
        loop {
            assert!(since.elapsed() < Duration::from_secs(60), "no end was reported");
            if let Some(Polled::End { partition, offset }) = consumer.poll(RETRY_PAUSE)? {
                return Ok((partition, offset));
            }
        }
    }

    #[test]
    fn ids_and_ends_are_found_in_the_texts_of_librdkafka() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("payments", 2, 1).unwrap();
        let topic = Topic::new("payments", &cluster.bootstrap_servers(), BTreeMap::new()).unwrap();
        let observer = topic.observer().unwrap();
        assert_eq!((observer.partitions(), observer.ends(2)), (Ok(2), Ok(vec![0, 0])));
        let id = observer.id().expect("the topic has an id");
        assert_eq!(id.len(), NO_ID.len());

        let end_with = |id: &str| next_end(&topic.consumer(Some(id), [(1, 0)].into_iter()).unwrap());
        assert_eq!(end_with(&id), Ok((1, 0)));
        assert_eq!(end_with("SBqKhp51QrabpFixo3LEWg"), Err(observer.changed()));
    }

    #[test]
    fn options_cannot_change_what_is_read() {
        let options = [
            ("isolation.level", "read_uncommitted"),
            ("topic.auto.offset.reset", "latest"),
            ("metadata.broker.list", "127.0.0.1:2"),
            ("client.id", "mine"),
        ];
        let given = BTreeMap::from(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let config = Topic::new("a", "127.0.0.1:1", given).unwrap().config;
        assert_eq!(
            options.map(|(name, _)| config.get(name)),
            [Some("read_committed"), None, None, Some("mine")]
        );
    }
}
