//! The system packages that tests need: servers and tools of others, to test and measure against.
//!
//! Nothing fails here. A test whose program is missing reports a skip, and `docs/testing.md` says where that is allowed.

use std::path::Path;

use crate::{process, python};

/// A Debian package, and a command that works where it is installed.
struct Package {
    name: &'static str,
    program: &'static str,
    arguments: &'static [&'static str],
}

const PACKAGES: &[Package] = &[
    Package { name: "chromium", program: "chromium", arguments: &["--version"] },
    Package { name: "curl", program: "curl", arguments: &["--version"] },
    Package { name: "etcd-server", program: "etcd", arguments: &["--version"] },
    Package { name: "faketime", program: "faketime", arguments: &["--version"] },
    Package { name: "iproute2", program: "ip", arguments: &["-Version"] },
    Package { name: "nftables", program: "nft", arguments: &["--version"] },
    Package { name: "node-redis", program: "sh", arguments: &["-c", HAS_NODE_REDIS] },
    Package { name: "nodejs", program: "node", arguments: &["--version"] },
    Package { name: "npm", program: "npm", arguments: &["--version"] },
    Package { name: "postgresql", program: "sh", arguments: &["-c", HAS_POSTGRESQL] },
    Package { name: "prometheus", program: "promtool", arguments: &["--version"] },
    Package { name: "python3-venv", program: "python3", arguments: python::IS_USABLE },
    Package { name: "redis-server", program: "redis-server", arguments: &["--version"] },
    Package { name: "systemd", program: "systemd-analyze", arguments: &["--version"] },
];

/// Debian's programs of the server are not on the `PATH`.
const HAS_POSTGRESQL: &str = "command -v postgres || ls /usr/lib/postgresql/*/bin/postgres";

/// Debian's packages of Node are where only its own build of Node looks for them by itself.
const HAS_NODE_REDIS: &str = "NODE_PATH=/usr/share/nodejs node -e \"require('redis')\"";

/// Succeeds if packages can be installed: for root on Debian and its relatives.
const MAY_INSTALL: &str = "test \"$(id -u)\" = 0 && apt-get --version";

/// Installs missing packages if possible, and tells what is still missing.
pub fn install(root: &Path) {
    let missing = missing(root);
    if missing.is_empty() {
        println!("all of them are there");
    } else if process::works(root, "sh", &["-c", MAY_INSTALL]) {
        for arguments in [vec!["update", "--quiet"], [INSTALL, &missing].concat()] {
            let mut apt = process::in_directory(root, "apt-get");
            // A test starts its own servers: Debian would start one as soon as it is installed.
            apt.args(arguments).env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1");
            if let Err(error) = process::show(&mut apt) {
                println!("{error}");
            }
        }
    }
    for name in self::missing(root) {
        println!("missing: {name}; tests that need it are skipped");
    }
}

const INSTALL: &[&str] = &["install", "--quiet", "--yes", "--no-install-recommends"];

fn missing(root: &Path) -> Vec<&'static str> {
    let missing = PACKAGES.iter().filter(|package| !process::works(root, package.program, package.arguments));
    missing.map(|package| package.name).collect()
}
