//! The setting `connections`: the systems that sources read.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use lineate_sources::{Connections, PythonDatabase, PythonReader, System};
use lineate_types::Name;
use serde::Deserialize;

use crate::error::Error;

pub(super) const SETTINGS: [&str; 11] = [
    "name",
    "projects",
    "url",
    "kafka",
    "registry",
    "database",
    "allow",
    "options",
    "secret_files",
    "environment",
    "directory",
];

/// An item of `connections`. It has one of `url`, `kafka` and `database`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Connection {
    /// What the `source` of a view calls it.
    name: String,
    /// The projects whose views may read it.
    projects: Vec<String>,
    /// For files and Delta tables: `file:///DIRECTORY`, `s3://BUCKET/PREFIX`, `gs://…` or `az://…`. Sources read only below it.
    url: Option<String>,
    /// For topics: some brokers as `HOST:PORT`, with commas between them.
    kafka: Option<String>,
    /// The URL of the schema registry, for Avro and Protobuf.
    registry: Option<String>,
    /// For tables: `postgresql`, `sql` for any database with a dialect of SQLAlchemy, or `iceberg`. The option `uri` says where it is.
    database: Option<String>,
    /// The topics or tables that may be read, such as `payments*` or `public.accounts`. Required with `kafka` and `database`.
    #[serde(default)]
    allow: Vec<String>,
    /// Options of the library that reads it, such as `security.protocol` or `aws_region`. Numbers and booleans are passed as written.
    #[serde(default)]
    #[cfg_attr(test, schemars(extend("additionalProperties" = {"type": ["string", "number", "boolean"]})))]
    options: BTreeMap<String, String>,
    /// Further options, each with the local file that has its value. The files are read at each connect.
    #[serde(default)]
    pub(super) secret_files: BTreeMap<String, PathBuf>,
    /// For `sql` and `iceberg`: the names of the server's variables that the reader in Python gets, such as `PYTHONPATH`. It gets no others.
    #[serde(default)]
    environment: Vec<String>,
    /// For `iceberg`: the absolute path below which tables may have local files. Without it, they are only read from object stores.
    directory: Option<PathBuf>,
}

/// Checks the items, without connecting. `python` is the interpreter for those that need one.
///
/// # Errors
/// One is invalid. The error quotes no address and no option, since these can have secrets.
pub(super) fn resolve(items: Vec<Connection>, python: Option<&Path>) -> Result<Connections, Error> {
    let resolved = items.into_iter().map(|item| {
        let name = item.name.clone();
        connection(item, python).map_err(|why| format!("connection `{name}`: {why}"))
    });
    resolved.collect::<Result<Vec<_>, String>>().and_then(Connections::new).map_err(Error::Usage)
}

fn connection(item: Connection, python: Option<&Path>) -> Result<lineate_sources::Connection, String> {
    let Connection {
        name,
        projects,
        url,
        kafka,
        registry,
        database,
        allow,
        options,
        secret_files,
        environment,
        directory,
    } = item;
    if registry.is_some() && kafka.is_none() {
        return Err("`registry` is only for `kafka`".into());
    }
    if let Some(twice) = secret_files.keys().find(|option| options.contains_key(*option)) {
        return Err(format!("`{twice}` is in both `options` and `secret_files`; remove one"));
    }
    let needs_python = !environment.is_empty() || directory.is_some();
    let in_python = |database: PythonDatabase| {
        let mut reader = PythonReader::new(database, python.map(Path::to_owned));
        (reader.environment, reader.directory) = (environment, directory);
        System::Python(reader)
    };
    let system = match (url, kafka, database.map(|kind| kind.to_ascii_lowercase()).as_deref()) {
        (None, None, Some("sql")) => in_python(PythonDatabase::Sql),
        (None, None, Some("iceberg")) => in_python(PythonDatabase::Iceberg),
        _ if needs_python => {
            return Err("`environment` and `directory` are only for `database: sql` and `iceberg`".into());
        }
        (Some(url), None, None) => System::Objects { url },
        (None, Some(brokers), None) => System::Kafka { brokers, registry },
        (None, None, Some("postgresql")) => System::Postgresql,
        (None, None, Some(_)) => {
            return Err(
                "`database` must be `postgresql`, `iceberg`, or `sql` for any other; its address belongs in \
                        `secret_files: {uri: FILE}`"
                    .into(),
            );
        }
        _ => return Err("name exactly one of `url`, `kafka` and `database`".into()),
    };
    let projects: Result<Vec<Name>, _> = projects.into_iter().map(Name::new).collect();
    Ok(lineate_sources::Connection {
        name: Name::new(name).map_err(|cause| cause.to_string())?,
        projects: projects.map_err(|cause| format!("project {cause}"))?,
        system,
        allow,
        options,
        secret_files,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Result<lineate_sources::Connection, String> {
        let item = serde_saphyr::from_str(&format!("{{name: c, projects: [p], {fields}}}")).expect(fields);
        connection(item, None)
    }

    #[test]
    fn numbers_and_booleans_are_options_as_they_are_written() {
        let read = read("kafka: 'a:1', options: {a.ms: 5000, b: true, c: 007, d: 1.50}").expect("is valid");
        assert_eq!(read.options.into_values().collect::<Vec<_>>(), ["5000", "true", "007", "1.50"]);
    }

    #[test]
    fn a_wrong_connection_is_refused_without_its_secrets() {
        for (fields, expected) in [
            ("allow: []", "exactly one"),
            ("url: 's3://b', kafka: 'a:1'", "exactly one"),
            ("url: 's3://b', registry: 'https://u:hush@r'", "only for `kafka`"),
            ("database: 'postgresql://u:hush@h/d'", "must be `postgresql`"),
            ("database: postgresql, options: {uri: hush}, secret_files: {uri: f}", "remove one"),
        ] {
            let error = read(fields).expect_err(fields);
            assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        }
    }
}
