//! The system packages that the whole build needs, and those of the tests: servers and tools of others, to test and measure against.
//!
//! Installing never fails. A test whose program is missing reports a skip, and `docs/testing.md` says where that is allowed.

use std::path::{Path, PathBuf};

use crate::{Error, process, programs, python};

/// A Debian package, and a command that works where it is installed.
pub(crate) struct Package {
    name: &'static str,
    program: &'static str,
    arguments: &'static [&'static str],
}

/// A subcommand of cargo that a step installs when it first needs it.
pub(crate) struct CargoTool {
    name: &'static str,
    version: &'static str,
}

pub(crate) const CARGO_DENY: CargoTool = CargoTool { name: "cargo-deny", version: "0.19.0" };

/// What the client of Kafka is compiled with. It is C, but its `configure` fails without a compiler of C++.
pub(crate) const FOR_THE_BUILD: &[Package] = &[
    Package { name: "g++", program: "c++", arguments: &["--version"] },
    Package { name: "libssl-dev", program: "pkg-config", arguments: &["--exists", "openssl"] },
    Package { name: "make", program: "make", arguments: &["--version"] },
    Package { name: "pkg-config", program: "pkg-config", arguments: &["--version"] },
];

pub(crate) const FOR_TESTS: &[Package] = &[
    Package { name: "chromium", program: "chromium", arguments: &["--version"] },
    Package { name: "curl", program: "curl", arguments: &["--version"] },
    Package { name: "default-jdk-headless", program: "javac", arguments: &["--version"] },
    Package { name: "etcd-server", program: "etcd", arguments: &["--version"] },
    Package { name: "faketime", program: "faketime", arguments: &["--version"] },
    Package { name: "iproute2", program: "ip", arguments: &["-Version"] },
    Package { name: "maven", program: "mvn", arguments: &["--version"] },
    Package { name: "nftables", program: "nft", arguments: &["--version"] },
    Package { name: "node-redis", program: "sh", arguments: &["-c", HAS_NODE_REDIS] },
    Package { name: "nodejs", program: "node", arguments: &["--version"] },
    Package { name: "npm", program: "npm", arguments: &["--version"] },
    Package { name: "postgresql", program: "sh", arguments: &["-c", HAS_POSTGRESQL] },
    Package { name: "prometheus", program: "promtool", arguments: &["--version"] },
    Package {
        name: "prometheus-alertmanager",
        program: "prometheus-alertmanager",
        arguments: &["--version"],
    },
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

/// Installs missing packages if possible, and returns the names of those that are still missing.
pub(crate) fn install(root: &Path, packages: &[Package]) -> Vec<&'static str> {
    let missing = missing(root, packages);
    if missing.is_empty() {
        println!("all of them are there");
        return missing;
    }
    if process::works(root, "sh", &["-c", MAY_INSTALL]) {
        for arguments in
            [vec!["update", "--quiet", "-o", "Acquire::Languages=none"], [INSTALL, &missing].concat()]
        {
            let mut apt = process::in_directory(root, "apt-get");
            // A test starts its own servers: Debian would start one as soon as it is installed.
            apt.args(arguments).env("DEBIAN_FRONTEND", "noninteractive").env("RUNLEVEL", "1");
            if let Err(error) = process::show(&mut apt) {
                println!("{error}");
            }
        }
    }
    self::missing(root, packages)
}

/// Returns a tool. If it is not on the `PATH`, it is installed in the target directory: from conda-forge if micromamba can get it there,
/// or else from its source.
///
/// # Errors
/// It cannot be installed.
pub(crate) fn cargo_tool(root: &Path, tool: &CargoTool) -> Result<PathBuf, Error> {
    let CargoTool { name, version } = *tool;
    if process::works(root, name, &["--version"]) {
        return Ok(name.into());
    }
    let directory = programs::target(root).join(format!("tools/{name}-{version}"));
    let program = directory.join("bin").join(name);
    if program.exists() {
        return Ok(program);
    }
    if process::works(root, "micromamba", &["--version"]) {
        let mut micromamba = process::in_directory(root, "micromamba");
        micromamba.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
        process::show(micromamba.arg("--prefix").arg(directory).arg(format!("{name}=={version}")))?;
    } else {
        let install = ["install", "--locked", "--debug", name, "--version", version, "--root"];
        process::show(process::cargo(root).args(install).arg(directory).env("CARGO_PROFILE_DEV_DEBUG", "0"))?;
    }
    Ok(program)
}

/// Without `--force-unsafe-io`, dpkg syncs every file.
const INSTALL: &[&str] =
    &["install", "--quiet", "--yes", "--no-install-recommends", "-o", "Dpkg::Options::=--force-unsafe-io"];

fn missing(root: &Path, packages: &[Package]) -> Vec<&'static str> {
    let missing = packages.iter().filter(|package| !process::works(root, package.program, package.arguments));
    missing.map(|package| package.name).collect()
}
