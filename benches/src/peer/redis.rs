//! Redis, with the newest row of every entity as a hash, and HMGET as the lookup: one for each view and entity, all of
//! a lookup in one write. Nothing is saved to disk.

use std::{
    io,
    net::{self, Ipv4Addr, SocketAddr},
    path::Path,
    process::{Command, Stdio},
};

use arrow::{
    array::{Array, RecordBatch},
    util::display::{ArrayFormatter, FormatOptions},
};
use lineate_harness::{Process, ReservedPorts, Server};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{Mutex, mpsc, oneshot},
};

use super::resp;
use crate::{
    Error, Result,
    data::payments::{Keys, View, merchant_id},
    scale::DataScale,
};

const PROGRAM: &str = "redis-server";
/// Commands sent at a time while the data is loaded, and rows made at a time.
const LOAD_COMMANDS: u64 = 1_000;
/// Hashes copied at a time.
const COPIED_TOGETHER: usize = 100;
/// Requests under way on one connection.
const UNDER_WAY: usize = 2_048;

/// A running Redis.
#[derive(Debug)]
pub struct Redis {
    /// Its process and address.
    pub serving: Server,
}

/// A connection that many may use at once: requests are pipelined, replies come in order.
#[derive(Debug)]
pub struct Connection {
    writer: Mutex<OwnedWriteHalf>,
    waiting: mpsc::Sender<Waiter>,
}

/// Commands to send together.
#[derive(Debug, Default)]
pub struct Pipeline {
    bytes: Vec<u8>,
    commands: usize,
}

/// Who waits for the replies to a pipeline.
struct Waiter {
    commands: usize,
    answer: oneshot::Sender<io::Result<usize>>,
}

/// The version of the Redis installed here; none if there is none.
pub fn version() -> Option<String> {
    let output = Command::new(PROGRAM).arg("--version").stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.split_whitespace().find_map(|word| word.strip_prefix("v="))?.to_owned())
}

impl Redis {
    /// Starts one on a free loopback port.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(directory: &Path) -> Result<Self> {
        let reserved = ReservedPorts::new(1).map_err(broken)?;
        let free = SocketAddr::from((Ipv4Addr::LOCALHOST, reserved.first()));
        let mut command = Command::new(PROGRAM);
        command.args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--port"]);
        command.arg(free.port().to_string()).arg("--dir").arg(directory);
        let mut process = Process::spawn(&mut command, &directory.join("redis.log"))?;
        process.wait_until(|_| net::TcpStream::connect(free).ok())?;
        Ok(Self { serving: Server { address: free.to_string(), process } })
    }

    /// Makes it also listen with TLS, and returns that address.
    pub(crate) async fn listen_with_tls(&self, certificate: &Path, key: &Path) -> Result<String> {
        let reserved = ReservedPorts::new(1).map_err(broken)?;
        let mut pipeline = Pipeline::default();
        for (name, value) in [
            ("tls-cert-file", certificate.display().to_string()),
            ("tls-key-file", key.display().to_string()),
            ("tls-auth-clients", "no".to_owned()),
            ("tls-port", reserved.first().to_string()),
        ] {
            pipeline.push(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]);
        }
        self.connect().await?.send(pipeline).await?;
        Ok(format!("127.0.0.1:{}", reserved.first()))
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn connect(&self) -> Result<Connection> {
        Connection::open(&self.serving.address).await
    }

    /// The number of its keys.
    ///
    /// # Errors
    /// The connection broke, or it does not say.
    pub async fn keys(&self) -> Result<u64> {
        let mut stream = TcpStream::connect(&self.serving.address).await.map_err(broken)?;
        stream.write_all(b"DBSIZE\r\nQUIT\r\n").await.map_err(broken)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map_err(broken)?;
        let keys = answer.lines().find_map(|line| line.strip_prefix(':')?.parse().ok());
        keys.ok_or_else(|| Error::program(PROGRAM, "it does not say how many keys it has"))
    }

    /// Copies the value of the first key of each pair to the second one. The copies share no memory.
    ///
    /// # Errors
    /// The connection broke, or Redis is older than 6.2.
    pub async fn duplicate(&self, pairs: impl Iterator<Item = (String, String)>) -> Result<()> {
        let (connection, mut pairs) = (self.connect().await?, pairs.peekable());
        while pairs.peek().is_some() {
            let mut pipeline = Pipeline::default();
            for (from, to) in pairs.by_ref().take(LOAD_COMMANDS as usize) {
                pipeline.push(&[b"COPY", from.as_bytes(), to.as_bytes()]);
            }
            connection.send(pipeline).await?;
        }
        Ok(())
    }

    /// Copies hashes from another server that speaks the protocol.
    ///
    /// # Errors
    /// A connection broke, or a key has no values.
    pub async fn copy(&self, from: &str, keys: impl Iterator<Item = String>) -> Result<()> {
        let stream = TcpStream::connect(from).await.map_err(broken)?;
        let (reader, mut writer) = stream.into_split();
        let (mut reader, connection) = (BufReader::new(reader), self.connect().await?);
        let mut keys = keys.peekable();
        while keys.peek().is_some() {
            let some: Vec<String> = keys.by_ref().take(COPIED_TOGETHER).collect();
            let mut asked = Pipeline::default();
            some.iter().for_each(|key| asked.push(&[b"HGETALL", key.as_bytes()]));
            writer.write_all(&asked.bytes).await.map_err(broken)?;
            let mut copied = Pipeline::default();
            for key in &some {
                let values = resp::strings(&mut reader).await.map_err(broken)?;
                let mut words: Vec<&[u8]> = vec![b"HSET", key.as_bytes()];
                words.extend(values.iter().map(Vec::as_slice));
                copied.push(&words);
            }
            connection.send(copied).await?;
        }
        Ok(())
    }

    /// Stores the newest row of every entity of every view.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn load(&self, scale: &DataScale) -> Result<()> {
        let connection = self.connect().await?;
        for view in View::ALL {
            // The last round, whole: each entity once.
            let mut start = scale.rows_per_view.saturating_sub(view.entities(scale));
            while start < scale.rows_per_view {
                let end = scale.rows_per_view.min(start + LOAD_COMMANDS);
                let mut pipeline = Pipeline::default();
                let batch = view.batch(start..end, scale)?;
                for (index, row) in (start..end).enumerate() {
                    pipeline.store(view, view.keys(row, scale), &batch, index)?;
                }
                connection.send(pipeline).await?;
                start = end;
            }
        }
        Ok(())
    }
}

impl Pipeline {
    /// Asks for the features of one entity in every view.
    pub fn look_up(&mut self, keys: Keys) {
        for view in View::ALL {
            let key = key(view, keys);
            let mut words: Vec<&[u8]> = vec![b"HMGET", key.as_bytes()];
            words.extend(view.features().iter().map(|feature| feature.as_bytes()));
            self.push(&words);
        }
    }

    /// Asks Lineate for the same features of one entity.
    pub fn look_up_in(&mut self, service: &str, keys: Keys) {
        let key = format!("{service}:{}:{}:{}", keys.customer, keys.card, merchant_id(keys.merchant));
        let names = View::ALL.into_iter().flat_map(|view| {
            view.features().into_iter().map(move |feature| format!("{}__{feature}", view.name()))
        });
        let words: Vec<String> = ["HMGET".to_owned(), key].into_iter().chain(names).collect();
        self.push(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    }

    /// The commands as they are sent.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    fn store(&mut self, view: View, keys: Keys, batch: &RecordBatch, row: usize) -> Result<()> {
        let mut words = vec!["HSET".to_owned(), key(view, keys)];
        for name in view.features() {
            let column = batch.column_by_name(name).filter(|column| column.is_valid(row));
            if let Some(column) = column {
                let text =
                    ArrayFormatter::try_new(column, &FormatOptions::default())?.value(row).try_to_string()?;
                words.extend([(*name).to_owned(), text]);
            }
        }
        self.push(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        Ok(())
    }

    fn push(&mut self, words: &[&[u8]]) {
        resp::command(&mut self.bytes, words);
        self.commands += 1;
    }
}

impl Connection {
    /// Opens a connection to a server that speaks the protocol.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn open(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await.map_err(broken)?;
        stream.set_nodelay(true).map_err(broken)?;
        let (reader, writer) = stream.into_split();
        let (waiting, waiters) = mpsc::channel(UNDER_WAY);
        tokio::spawn(read(BufReader::new(reader), waiters));
        Ok(Self { writer: Mutex::new(writer), waiting })
    }

    /// Sends commands and waits for all replies. Says how many values they hold.
    ///
    /// # Errors
    /// The connection broke, or a command was refused.
    pub async fn send(&self, pipeline: Pipeline) -> Result<usize> {
        let (answer, answered) = oneshot::channel();
        let gone = || broken(io::ErrorKind::ConnectionAborted.into());
        {
            // Waiters queue in the order in which their commands are written.
            let mut writer = self.writer.lock().await;
            let waiter = Waiter { commands: pipeline.commands, answer };
            self.waiting.send(waiter).await.map_err(|_| gone())?;
            writer.write_all(&pipeline.bytes).await.map_err(broken)?;
        }
        answered.await.map_err(|_| gone())?.map_err(broken)
    }
}

/// Reads the replies that callers wait for, until the `Connection` is dropped.
async fn read(mut from: BufReader<OwnedReadHalf>, mut waiters: mpsc::Receiver<Waiter>) {
    while let Some(waiter) = waiters.recv().await {
        let mut values = Ok(0);
        for _ in 0..waiter.commands {
            match (resp::reply(&mut from).await, &mut values) {
                (Ok(more), Ok(values)) => *values += more,
                (Err(cause), _) => values = Err(cause),
                (Ok(_), Err(_)) => {}
            }
        }
        // The caller may have given up.
        let _ = waiter.answer.send(values);
    }
}

fn key(view: View, keys: Keys) -> String {
    match view {
        View::CustomerActivity => format!("customer:{}", keys.customer),
        View::CardActivity => format!("card:{}:{}", keys.customer, keys.card),
        View::MerchantStats => format!("merchant:{}", merchant_id(keys.merchant)),
    }
}

fn broken(source: io::Error) -> Error {
    Error::Connection { peer: PROGRAM, source }
}
