//! The connections in the settings of a server. Only they have hosts and secrets, so a definition cannot make the server read elsewhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
    sync::Arc,
};

use glob::Pattern;
use lineate_state::catalog::sources::{MessageFormat, Origin, Source};
use lineate_types::Name;
use object_store::{ObjectStore, local::LocalFileSystem, path::Path};

use crate::bucket;

/// What stands for a secret in a message.
const HIDDEN: &str = "***";
/// Options whose names contain one of these have a secret as their value.
const SECRET_WORDS: [&str; 6] = ["password", "secret", "token", "key", "uri", "user.info"];

/// A system that sources can read.
#[derive(Clone, PartialEq, Eq)]
pub struct Connection {
    /// What definitions call it.
    pub name: Name,
    /// The projects that may use it.
    pub projects: Vec<Name>,
    /// Where it is.
    pub system: System,
    /// Patterns of the topics or tables that may be read.
    pub allow: Vec<String>,
    /// Options of the library that reads it.
    pub options: BTreeMap<String, String>,
    /// Further options, whose values are in files.
    pub secret_files: BTreeMap<String, PathBuf>,
}

/// Where a connection leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum System {
    /// A directory or a prefix in an object store, with files and Delta tables.
    Objects {
        /// `file:///…`, `s3://…`, `gs://…` or `az://…`.
        url: String,
    },
    /// A cluster of Kafka.
    Kafka {
        /// Some of its brokers: `HOST:PORT`, with commas between them.
        brokers: String,
        /// The URL of its schema registry.
        registry: Option<String>,
    },
    /// A database of PostgreSQL. The option `uri` says where it is.
    Postgresql,
    /// A database or a catalog whose tables a child process in Python reads.
    Python(PythonReader),
}

/// How the child process of a connection is run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PythonReader {
    /// What it reads.
    pub database: PythonDatabase,
    /// The absolute path of a Python that has the package `lineate`. `None` if the server has found none.
    pub interpreter: Option<PathBuf>,
    /// The names of the server's variables that it gets.
    pub environment: Vec<String>,
    /// It reads local files of Iceberg only below this directory.
    pub directory: Option<PathBuf>,
}

/// What a child process reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PythonDatabase {
    /// Any database that SQLAlchemy has a dialect for. The option `uri` is its URL.
    Sql,
    /// A catalog of Iceberg. The options go to PyIceberg.
    Iceberg,
}

impl PythonReader {
    /// A reader without variables and local files.
    pub fn new(database: PythonDatabase, interpreter: Option<PathBuf>) -> Self {
        Self { database, interpreter, environment: Vec::new(), directory: None }
    }
}

/// The connections of a server. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Connections(Arc<[Connection]>);

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Connections {
    /// Checks the settings, without connecting.
    ///
    /// # Errors
    /// A name occurs twice, or a connection lacks something.
    pub fn new(connections: Vec<Connection>) -> Result<Self, String> {
        let mut names = BTreeSet::new();
        for connection in &connections {
            let checked = if names.insert(&connection.name) {
                connection.check()
            } else {
                Err("it occurs twice".into())
            };
            checked.map_err(|why| format!("connection `{}`: {why}", connection.name))?;
        }
        Ok(Self(connections.into()))
    }

    /// Returns the connection of a source.
    ///
    /// # Errors
    /// The project has no such connection, or it does not allow the source.
    pub(crate) fn of(&self, project: &Name, source: &Source) -> Result<&Connection, String> {
        // Those of other projects are not mentioned.
        let usable = || self.0.iter().filter(|connection| connection.projects.contains(project));
        let Some(connection) = usable().find(|connection| connection.name == source.connection) else {
            let known: Vec<&str> = usable().map(|connection| connection.name.as_str()).collect();
            let known = if known.is_empty() { String::new() } else { format!(", only {}", known.join(", ")) };
            return Err(format!(
                "the server has no connection `{}` for project {project}{known}; add it to `connections` in the settings of each node, or to \
                 those of `lineate.open`",
                source.connection
            ));
        };
        connection.check_source(source).map_err(|why| format!("connection `{}` {why}", connection.name))?;
        Ok(connection)
    }

    /// Whether a child process reads the tables of a connection.
    pub(crate) fn is_read_by_python(&self, project: &Name, name: &Name) -> bool {
        let mut usable = self.0.iter().filter(|connection| connection.projects.contains(project));
        usable.any(|connection| connection.name == *name && matches!(connection.system, System::Python(_)))
    }
}

impl Connection {
    /// The options, with the trimmed content of each secret file. Reads them now. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read_options(&self) -> Result<BTreeMap<String, String>, String> {
        let mut options = self.options.clone();
        for (name, path) in &self.secret_files {
            let secret = std::fs::read_to_string(path).map_err(|cause| {
                format!("the file for `{name}` of connection `{}` cannot be read: {cause}", self.name)
            })?;
            options.insert(name.clone(), secret.trim().to_owned());
        }
        Ok(options)
    }

    /// The store and the prefix of a connection with a URL. A local store follows symbolic links. Blocks.
    ///
    /// # Errors
    /// It has no URL, its directory does not exist, or its options are wrong.
    pub fn open_store(&self) -> Result<(Arc<dyn ObjectStore>, Path), String> {
        let System::Objects { url } = &self.system else {
            return Err(format!("connection `{}` has no `url`", self.name));
        };
        let Some(directory) = self.directory() else { return bucket::open(url, &self.read_options()?) };
        let prefix = Path::from_filesystem_path(directory).map_err(|cause| {
            format!("the directory of connection `{}` cannot be opened: {cause}", self.name)
        })?;
        Ok((Arc::new(LocalFileSystem::new()), prefix))
    }

    /// Its directory, if its URL is a local one.
    pub fn directory(&self) -> Option<PathBuf> {
        let System::Objects { url } = &self.system else { return None };
        url::Url::parse(url).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()
    }

    /// Removes its secrets from a message of a library. Blocks.
    pub(crate) fn without_secrets(&self, message: &str) -> String {
        let options = self.read_options().unwrap_or_else(|_| self.options.clone());
        let is_secret = |name: &String| {
            self.secret_files.contains_key(name)
                || SECRET_WORDS.iter().any(|word| name.to_lowercase().contains(word))
        };
        let mut secrets: Vec<&str> =
            options.iter().filter(|(name, _)| is_secret(name)).map(|(_, value)| value.as_str()).collect();
        let registry =
            if let System::Kafka { registry, .. } = &self.system { registry.as_deref() } else { None };
        let passwords: Vec<&str> = secrets.iter().copied().chain(registry).filter_map(password_in).collect();
        secrets.extend(passwords);
        secrets.retain(|secret| !secret.is_empty());
        // The answer of an object store can repeat credentials of the environment, which are not among the options.
        let is_bucket = matches!(&self.system, System::Objects { .. }) && self.directory().is_none();
        let message = if is_bucket { bucket::without_response(message) } else { message.to_owned() };
        secrets.into_iter().fold(message, |message, secret| message.replace(secret, HIDDEN))
    }

    fn check(&self) -> Result<(), String> {
        if self.projects.is_empty() {
            return Err("`projects` must name the projects that may use it".into());
        }
        if let Some(wrong) = self.allow.iter().find(|pattern| Pattern::new(pattern).is_err()) {
            return Err(format!("`{wrong}` in `allow` is not a name or a pattern such as `payments*`"));
        }
        let has_uri = self.options.contains_key("uri") || self.secret_files.contains_key("uri");
        let why = match &self.system {
            System::Objects { .. } if !self.allow.is_empty() => {
                "`allow` is for topics and tables; choose a longer `url` instead"
            }
            System::Objects { url } if self.directory().is_none() && !bucket::is_url(url) => {
                "`url` must be file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX"
            }
            System::Kafka { .. } | System::Postgresql | System::Python(_) if self.allow.is_empty() => {
                "`allow` must name the topics or tables that may be read, such as [\"payments*\"] or [public.accounts]"
            }
            System::Postgresql if !has_uri => {
                "it needs `secret_files: {uri: FILE}`, with postgresql://USER:PASSWORD@HOST/DATABASE in the file"
            }
            System::Python(PythonReader { database: PythonDatabase::Sql, .. }) if !has_uri => {
                "it needs `secret_files: {uri: FILE}`, with a URL of SQLAlchemy in the file, such as \
                 mysql+pymysql://USER:PASSWORD@HOST/DATABASE"
            }
            System::Python(PythonReader { database: PythonDatabase::Sql, directory: Some(_), .. }) => {
                "`directory` is only for `database: iceberg`"
            }
            System::Python(PythonReader { directory: Some(directory), .. }) if directory.is_relative() => {
                "`directory` must be an absolute path"
            }
            System::Python(reader)
                if reader.environment.iter().any(|name| name.is_empty() || name.contains(['=', '\0'])) =>
            {
                "`environment` lists the names of variables that the server has, such as [PYTHONPATH, AWS_REGION]"
            }
            _ => return Ok(()),
        };
        Err(why.into())
    }

    fn check_source(&self, source: &Source) -> Result<(), String> {
        let name = match (&source.origin, &self.system) {
            (Origin::Table { cursor: Some(_), .. }, System::Python(reader))
                if reader.database == PythonDatabase::Iceberg =>
            {
                return Err(
                    "is one to Iceberg, whose tables are only read when they have changed; remove `cursor`"
                        .into(),
                );
            }
            (Origin::Table { cursor: Some(_), .. }, System::Python(_)) if source.compare.is_none() => {
                return Err("is one to a warehouse, which can receive rows long after their cursor was set; add `compare: 1d`, \
                            so that the source finds them"
                    .into());
            }
            (Origin::Files { .. } | Origin::Delta { .. }, System::Objects { .. }) => return Ok(()),
            (Origin::Topic { format: MessageFormat::Avro, .. }, System::Kafka { registry: None, .. }) => {
                return Err("has no `registry`, which `format: avro` needs".into());
            }
            (Origin::Topic { format: MessageFormat::Protobuf, .. }, System::Kafka { registry: None, .. }) => {
                return Err("has no `registry`, which `format: protobuf` needs".into());
            }
            (Origin::Topic { topic: name, .. }, System::Kafka { .. })
            | (Origin::Table { table: name, .. }, System::Postgresql | System::Python(_)) => name,
            (_, System::Objects { .. }) => {
                return Err("has a `url`, so its sources name `files` or `delta`".into());
            }
            (_, System::Kafka { .. }) => return Err("is one to Kafka, so its sources name a `topic`".into()),
            (_, System::Postgresql | System::Python(_)) => {
                return Err("is one to a database, so its sources name a `table`".into());
            }
        };
        match self
            .allow
            .iter()
            .any(|pattern| Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(name)))
        {
            true => Ok(()),
            false => Err(format!("does not allow `{name}`; add it to `allow` in the settings of each node")),
        }
    }
}

/// The password in `SCHEME://USER:PASSWORD@HOST`.
fn password_in(url: &str) -> Option<&str> {
    Some(url.split_once("://")?.1.rsplit_once('@')?.0.split_once(':')?.1)
}
