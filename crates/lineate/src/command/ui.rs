//! `lineate ui`.

use std::{
    io::Write,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
};

use clap::Args;
use lineate_client::DEFAULT_ADDRESS;
use lineate_server::{ConsoleRelay, ListenAddress};
use lineate_storage::{DataDir, last_address};
use lineate_types::{Action, HasKind};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{Outcome, serve, signals};
use crate::{
    cli::Global,
    error::Error,
    output::{Format, Output, Page, Report},
    target::Target,
};

const EXAMPLES: &str = "\
Examples:
  lineate ui --data-dir store                          serves the store on this machine, and opens a browser
  lineate ui --data-dir store --port 8080 --no-open    for a tunnel from another machine

While it runs, other commands reach the store with --addr, which it prints. Every `lineate serve` has the same pages on its \
port. If access was granted, the browser asks for a password: give your token, with any name.

If Python has the store open, or its server listens on unix:PATH, the store stays private: the port has only the console, needs the \
secret in the printed link, and closes with the store.";

/// Opens the console of a store in a browser: search, lineage, lookups, models and SQL
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The port on 127.0.0.1 [default: 7401, or any if that is taken or the store is private]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Only print the address
    #[arg(long)]
    no_open: bool,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let named = std::env::var("LINEATE_ADDR").ok();
    let directory = &match Target::resolve(global.data_dir.clone(), global.addr.clone(), named)? {
        Target::Directory(directory) => directory,
        Target::Address(address) => {
            return match address.parse() {
                Ok(ListenAddress::Unix(socket)) => relay(socket, &arguments, output).await,
                _ => Err(Error::Usage(format!(
                    "`lineate ui` needs --data-dir DIR; a server has the console on its own port, such as {}",
                    own_console(&address)
                ))),
            };
        }
    };
    // A mistyped directory must not become a store.
    if !DataDir::exists(directory) {
        let directory = directory.display();
        return Err(Error::Usage(format!(
            "there is no store in {directory}; `lineate init` or `lineate demo` makes one with --data-dir"
        )));
    }
    let server = last_address(directory);
    if let Some(Ok(ListenAddress::Unix(socket))) = server.as_deref().map(str::parse)
        && ConsoleRelay::reaches(&socket).await
    {
        return relay(socket, &arguments, output).await;
    }
    let usual = || {
        TcpListener::bind(DEFAULT_ADDRESS).and_then(|free| free.local_addr()).map_or(0, |free| free.port())
    };
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, arguments.port.unwrap_or_else(usual)));
    let announce = |address: &ListenAddress, is_secure: bool, output: &mut Output| {
        let url = format!("{}://{address}/", if is_secure { "https" } else { "http" });
        output.report(&Console { url: url.clone(), address: address.to_string() })?;
        if !arguments.no_open && output.format() != Format::Json {
            // Without a browser, the address was printed.
            let _ = open::that_detached(url);
        }
        Ok(())
    };
    // The usual advice for a store that is in use, to connect with `--addr`, opens no console.
    serve::run_on(address.into(), global, output, announce).await.map_err(|error| match server {
        Some(server)
            if !server.starts_with("unix:") && error.actions().contains(&Action::connect(&server)) =>
        {
            Error::Usage(format!(
                "a server has {} open; its console is at {}",
                directory.display(),
                own_console(&server)
            ))
        }
        _ => error,
    })
}

/// The console of a server, or of the first node of a cluster.
fn own_console(addresses: &str) -> String {
    let first = addresses.split(',').next().unwrap_or(addresses).replace("0.0.0.0:", "127.0.0.1:");
    format!("http://{first}/ (https with TLS)")
}

/// Serves the console of the server on a Unix socket, until that server or this command is stopped.
async fn relay(socket: PathBuf, arguments: &Arguments, output: &mut Output) -> Result<Outcome, Error> {
    let address = ListenAddress::Unix(socket.clone()).to_string();
    if !ConsoleRelay::reaches(&socket).await {
        return Err(Error::Usage(format!(
            "no server of yours listens on {address}; name the directory of the store with --data-dir instead"
        )));
    }
    let (stop, port) = (signals::stop(), arguments.port.unwrap_or(0));
    let relay = ConsoleRelay::bind(socket, port).await.map_err(|cause| {
        Error::Usage(format!("cannot listen on 127.0.0.1:{port}: {cause}; choose another port"))
    })?;
    output.report(&Console { url: relay.url(), address })?;
    let opens = !arguments.no_open && output.format() != Format::Json;
    // Without a browser, the link was printed.
    let _first_page = opens.then(|| open_privately(&relay.url()));
    tokio::select! {
        () = relay.run() => {}
        () = stop => {}
    }
    Ok(Outcome::Done)
}

/// Opens a link through a file that only this user can read, since other users can see the command line of a browser.
fn open_privately(url: &str) -> std::io::Result<NamedTempFile> {
    let mut page = tempfile::Builder::new().prefix("lineate-").suffix(".html").tempfile()?;
    write!(page, r#"<!doctype html><meta http-equiv="refresh" content="0; url={url}">"#)?;
    open::that_detached(page.path())?;
    Ok(page)
}

struct Console {
    url: String,
    address: String,
}

impl Report for Console {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("the console is at {}", self.url), "press Ctrl-C to stop");
        page.facts([("in another terminal", format!("lineate --addr {} show", self.address))]);
    }

    fn json(&self) -> Value {
        json!({"url": self.url, "address": self.address})
    }
}
