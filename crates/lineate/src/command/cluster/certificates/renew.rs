//! `lineate cluster certificates --renew`.

use std::{fs, io::Write, path::Path, time::SystemTime};

use lineate_tls::{Authority, Issued};
use serde_json::{Value, json};

use super::{AUTHORITY, unwritten};
use crate::{
    error::Error,
    output::{Page, Report, number},
};

/// The certificates in the directory, by the names of their files.
pub(super) struct Renewed {
    directory: String,
    renewed: Vec<String>,
    /// Those of another authority, or without their key.
    kept: Vec<String>,
}

/// Signs all certificates in a directory again, and that of their authority. Nothing is written unless all can be signed.
///
/// # Errors
/// The directory has no authority that was made by this program, or a file cannot be read or written.
pub(super) fn renew(directory: &Path) -> Result<Renewed, Error> {
    let Some(files) = read(directory, AUTHORITY)? else {
        return Err(Error::Usage(format!(
            "{} lacks authority.pem or authority.key; --renew needs the directory in which the certificates were made",
            directory.display()
        )));
    };
    let (authority, now) = (Authority::read(&files)?, SystemTime::now());
    let (authority, own) = authority.renewed(now)?;
    let (mut signed, mut kept) = (vec![(AUTHORITY.to_owned(), own)], Vec::new());
    for name in names(directory)?.into_iter().filter(|name| name != AUTHORITY) {
        let renewed = read(directory, &name)?.map(|issued| authority.renew(&issued, now)).transpose()?;
        match renewed.flatten() {
            Some(certificate) => signed.push((name, certificate)),
            None => kept.push(name),
        }
    }
    for (name, certificate) in &signed {
        replace(&directory.join(format!("{name}.pem")), certificate)?;
    }
    let renewed = signed.into_iter().map(|(name, _)| name).collect();
    Ok(Renewed { directory: directory.display().to_string(), renewed, kept })
}

/// The names of the certificates in a directory, in order.
fn names(directory: &Path) -> Result<Vec<String>, Error> {
    let unread = |source| Error::File { action: "read", path: directory.to_owned(), source };
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(unread)? {
        let name = entry.map_err(unread)?.file_name();
        names.extend(name.to_str().and_then(|name| name.strip_suffix(".pem")).map(str::to_owned));
    }
    names.sort_unstable();
    Ok(names)
}

/// A certificate with its key; `None` if one of the files is missing.
fn read(directory: &Path, name: &str) -> Result<Option<Issued>, Error> {
    let text = |extension: &str| {
        let path = directory.join(format!("{name}.{extension}"));
        let text = path.exists().then(|| fs::read_to_string(&path)).transpose();
        text.map_err(|source| Error::File { action: "read", path, source })
    };
    Ok(text("pem")?.zip(text("key")?).map(|(certificate, key)| Issued { certificate, key }))
}

/// Replaces a file in one step, since a server may be reading it.
fn replace(path: &Path, text: &str) -> Result<(), Error> {
    let unfinished = path.with_extension("pem.tmp");
    let write = || {
        // An interrupted renewal leaves it.
        let _ = fs::remove_file(&unfinished);
        let mut file = lineate_os::create_public_file(&unfinished)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, path)
    };
    write().map_err(unwritten(path))
}

impl Report for Renewed {
    fn text(&self, page: &mut Page) {
        let Self { directory, renewed, kept } = self;
        page.verdict(
            true,
            &format!("renewed {}", number::counted(renewed.len() as u64, "certificate")),
            directory,
        );
        page.facts([("renewed", renewed.join(", ")), ("not renewed", kept.join(", "))]);
        if !kept.is_empty() {
            page.note("those that are not renewed lack their key, or were not made by this command with this authority");
        }
        page.note("copy the .pem files to the nodes and clients, in any order; keys stay, and nothing needs a restart");
    }

    fn json(&self) -> Value {
        json!({"directory": self.directory, "written": self.renewed, "kept": self.kept, "lacking_names": []})
    }
}
