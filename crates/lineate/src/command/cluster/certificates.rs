//! `lineate cluster certificates`.

mod renew;

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

use clap::Args;
use lineate_tls::{Authority, Issued};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report},
};

const EXAMPLES: &str = "\
Examples:
  lineate cluster certificates --output certs
  lineate cluster certificates --output certs --name 10.0.0.1 --name 10.0.0.2 --name 10.0.0.3
  lineate cluster certificates --output certs --nodes 4 --client trainer       adds what is missing
  lineate cluster certificates --output certs --renew                          before they expire

Each certificate is a file NAME.pem with its private key in NAME.key. Give every node its own pair and authority.pem, and keep \
authority.key off the servers: it can sign further certificates. Only --renew replaces files. For another key or other names, \
delete the two files of a certificate first. Servers read changed files without a restart.";

/// The name of the authority's files.
const AUTHORITY: &str = "authority";
/// Names that every node has.
const LOCAL: [&str; 2] = ["localhost", "127.0.0.1"];

/// Makes an authority, and certificates for nodes and clients, which are valid for five years
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// How many nodes
    #[arg(long, value_name = "NUMBER", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=99))]
    nodes: u16,
    /// Where the files go
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Another host name or IP address at which clients reach the nodes; can be repeated
    #[arg(long = "name", value_name = "HOST")]
    names: Vec<String>,
    /// Name of a client; can be repeated
    #[arg(long = "client", value_name = "NAME", default_value = "client", value_parser = parse_client)]
    clients: Vec<String>,
    /// Extend all certificates in the directory, and the authority; names and keys stay
    #[arg(long, conflicts_with_all = ["nodes", "names", "clients"])]
    renew: bool,
}

/// The name of a client, which also names its files. That of a node would let the client send requests as that node.
fn parse_client(text: &str) -> Result<String, String> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let is_name =
        text.starts_with(|first: char| first.is_ascii_alphanumeric()) && text.chars().all(is_allowed);
    if !is_name {
        return Err("it consists of letters, digits, and . _ - after the first".to_owned());
    }
    if text == AUTHORITY || text.starts_with("node-") {
        return Err("this name is not for clients".to_owned());
    }
    Ok(text.to_owned())
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Outcome, Error> {
    let Arguments { nodes, output: directory, names, clients, renew } = arguments;
    if *renew {
        output.report(&renew::renew(directory)?)?;
        return Ok(Outcome::Done);
    }
    fs::create_dir_all(directory).map_err(unwritten(directory))?;
    let mut made =
        Made { directory: directory.clone(), written: Vec::new(), kept: Vec::new(), lacking: Vec::new() };
    let now = SystemTime::now();
    let authority = match made.existing(AUTHORITY)? {
        Some(files) => Authority::read(&files)?,
        None => {
            let (authority, files) = Authority::new(now)?;
            made.write(AUTHORITY, &files)?;
            authority
        }
    };
    let of_nodes = (1..=*nodes).map(|node| {
        let name = format!("node-{node}");
        let others = LOCAL.iter().map(ToString::to_string).chain(names.iter().cloned());
        std::iter::once(name).chain(others).collect::<Vec<String>>()
    });
    let of_clients = clients.iter().map(|client| vec![client.clone()]);
    let all: Vec<Vec<String>> = of_nodes.chain(of_clients).collect();
    for names in all {
        let Some(name) = names.first().filter(|name| made.has_not(name)) else { continue };
        match made.existing(name)? {
            None => made.write(name, &authority.issue(&names, now)?)?,
            Some(issued) if !names.iter().skip(1).all(|other| issued.is_for(other)) => {
                made.lacking.push(name.clone());
            }
            Some(_) => {}
        }
    }
    output.report(&made)?;
    Ok(Outcome::Done)
}

/// The certificates in the directory, by the names of their files.
struct Made {
    directory: PathBuf,
    written: Vec<String>,
    /// Those that were there before.
    kept: Vec<String>,
    /// Those of them that are not for all names at which clients reach the nodes.
    lacking: Vec<String>,
}

impl Made {
    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.join(format!("{name}.{extension}"))
    }

    /// Whether a name was neither written nor kept yet.
    fn has_not(&self, name: &str) -> bool {
        !self.written.iter().chain(&self.kept).any(|known| known == name)
    }

    /// A certificate that is there already.
    ///
    /// # Errors
    /// Only one of its two files is there.
    fn existing(&mut self, name: &str) -> Result<Option<Issued>, Error> {
        let files = [self.file(name, "pem"), self.file(name, "key")];
        if !files.iter().any(|file| file.exists()) {
            return Ok(None);
        }
        let read = |path: &PathBuf| {
            fs::read_to_string(path).map_err(|source| Error::File {
                action: "read",
                path: path.clone(),
                source,
            })
        };
        let [certificate, key] = &files;
        let issued = Issued { certificate: read(certificate)?, key: read(key)? };
        self.kept.push(name.to_owned());
        Ok(Some(issued))
    }

    fn write(&mut self, name: &str, issued: &Issued) -> Result<(), Error> {
        // The key first: a certificate without its key could not be used.
        write_new(&self.file(name, "key"), &issued.key, lineate_os::create_private_file)?;
        write_new(&self.file(name, "pem"), &issued.certificate, lineate_os::create_public_file)?;
        self.written.push(name.to_owned());
        Ok(())
    }
}

fn write_new(path: &Path, text: &str, create: fn(&Path) -> io::Result<File>) -> Result<(), Error> {
    let mut file = create(path).map_err(unwritten(path))?;
    file.write_all(text.as_bytes()).map_err(|cause| {
        // The next call would keep an incomplete file.
        let _ = fs::remove_file(path);
        unwritten(path)(cause)
    })
}

fn unwritten(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { action: "write", path, source }
}

impl Report for Made {
    fn text(&self, page: &mut Page) {
        let Self { directory, written, kept, lacking } = self;
        let what = match written.len() {
            0 if !lacking.is_empty() => "no certificate was made".to_owned(),
            0 => "all certificates exist".to_owned(),
            1 => "made 1 certificate".to_owned(),
            count => format!("made {count} certificates"),
        };
        page.verdict(lacking.is_empty(), &what, &directory.display().to_string());
        page.facts([
            ("new", written.join(", ")),
            ("kept", kept.join(", ")),
            ("lack a name", lacking.join(", ")),
        ]);
        if !lacking.is_empty() {
            page.note("to make these again with all names, delete their files, and repeat the command");
        }
        if written.iter().any(|name| name == AUTHORITY) {
            page.note("keep authority.key off the servers: it can sign further certificates");
        }
    }

    fn json(&self) -> Value {
        json!({
            "directory": self.directory.display().to_string(),
            "written": self.written,
            "kept": self.kept,
            "lacking_names": self.lacking,
        })
    }
}
