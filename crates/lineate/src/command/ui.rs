//! `lineate ui`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use clap::Args;
use lineate_client::DEFAULT_ADDRESS;
use lineate_server::ListenAddress;
use lineate_storage::DataDir;
use serde_json::{Value, json};

use super::{Outcome, serve};
use crate::{
    cli::Global,
    error::Error,
    output::{Format, Output, Page, Report},
};

const EXAMPLES: &str = "\
Examples:
  lineate ui --data-dir store                          serves the store on this machine, and opens a browser
  lineate ui --data-dir store --port 8080 --no-open    for a tunnel from another machine

While it runs, other commands reach the store with --addr, which it prints. Every `lineate serve` has the same pages on its \
port. If access was granted, the browser asks for a password: give your token, with any name.";

/// Opens the console of a store in a browser: search, lineage, lookups, models and SQL
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The port on 127.0.0.1 [default: 7401, or any if that is taken]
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
    let directory = global.data_dir.as_ref().filter(|_| global.addr.is_none()).ok_or_else(|| {
        let server = global.addr.as_deref().unwrap_or(DEFAULT_ADDRESS);
        Error::Usage(format!("`lineate ui` needs --data-dir DIR; a server has the console on its own port, such as http://{server}/"))
    })?;
    // A mistyped directory must not become a store.
    if !DataDir::exists(directory) {
        let directory = directory.display();
        return Err(Error::Usage(format!(
            "there is no store in {directory}; `lineate init` or `lineate demo` makes one with --data-dir"
        )));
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
    serve::run_on(address.into(), global, output, announce).await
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
