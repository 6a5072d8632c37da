//! The keys that this process can sign with.

mod pem;
mod program;

use std::{
    fs::{File, remove_file},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use aws_lc_rs::{
    rand::{SecureRandom, SystemRandom},
    signature::{Ed25519KeyPair, KeyPair},
};
use lineate_os::Directory;

use crate::{Error, Result, note::is_signed};

/// The largest file of a key, in bytes.
const FILE_BYTES: u64 = 64 * 1024;

/// Ed25519 keys in PEM files. For a public key, an external program holds the private key.
pub struct SigningKeys(Vec<SigningKey>);

struct SigningKey {
    public: [u8; 32],
    path: PathBuf,
    signer: Signer,
}

enum Signer {
    /// The key is in the file.
    Pair(Box<Ed25519KeyPair>),
    /// This command signs with it.
    Program(String),
}

impl SigningKeys {
    /// Reads the keys, first the one to use. `program` signs for public keys.
    ///
    /// # Errors
    /// A file cannot be read or has no Ed25519 key, or there is no program for a public key.
    pub fn read(paths: &[PathBuf], program: Option<&str>) -> Result<Self> {
        paths.iter().map(|path| SigningKey::read(path, program)).collect::<Result<_>>().map(Self)
    }

    /// The public key to use, if there is any.
    pub fn first(&self) -> Option<[u8; 32]> {
        self.0.first().map(|key| key.public)
    }

    /// Signs with one of the keys. Returns `None` if it is not among them. May wait for a program.
    ///
    /// # Errors
    /// The program fails, or its signature is wrong.
    pub fn sign(&self, public: &[u8; 32], message: &[u8]) -> Result<Option<[u8; 64]>> {
        self.key(public).map(|key| key.sign(message)).transpose()
    }

    fn key(&self, public: &[u8; 32]) -> Option<&SigningKey> {
        self.0.iter().find(|key| key.public == *public)
    }
}

impl SigningKey {
    fn read(path: &Path, program: Option<&str>) -> Result<Self> {
        let unreadable = |source| Error::File { action: "read", path: path.to_owned(), source };
        let wrong = |why: &str| Error::Content { path: path.to_owned(), why: why.to_owned() };
        let mut text = String::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES).read_to_string(&mut text))
            .map_err(unreadable)?;
        let (public, signer) = match (pem::read(&text), program) {
            (Some(pem::Key::Private(der)), _) => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der)
                    .map_err(|_| wrong("its private key is not an Ed25519 key"))?;
                (public_key(&pair)?, Signer::Pair(Box::new(pair)))
            }
            (Some(pem::Key::Public(public)), Some(program)) => (public, Signer::Program(program.to_owned())),
            (Some(pem::Key::Public(_)), None) => {
                return Err(wrong(
                    "it has a public key, so a command has to sign: set LINEATE_SIGNING_COMMAND or `signing.command`",
                ));
            }
            (None, _) => {
                return Err(wrong("it has no Ed25519 key in PEM; `lineate ledger new-key FILE` makes one"));
            }
        };
        Ok(Self { public, path: path.to_owned(), signer })
    }

    fn sign(&self, message: &[u8]) -> Result<[u8; 64]> {
        let signature = match &self.signer {
            Signer::Pair(pair) => pair.sign(message).as_ref().to_vec(),
            Signer::Program(program) => program::sign(program, &self.path, message)?,
        };
        let wrong = || Error::Program(format!("printed no signature of the key in {}", self.path.display()));
        let signature: [u8; 64] = signature.try_into().map_err(|_| wrong())?;
        if is_signed(&self.public, message, &signature) { Ok(signature) } else { Err(wrong()) }
    }
}

/// Makes a key in a new file that only its owner can read. Returns the public key.
///
/// # Errors
/// There is such a file already, or it cannot be written.
pub fn create_key(path: &Path) -> Result<[u8; 32]> {
    let mut seed = [0; 32];
    SystemRandom::new().fill(&mut seed).map_err(|_| Error::Random)?;
    let pair = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| Error::Random)?;
    let public = public_key(&pair)?;
    let unwritable = |source| Error::File { action: "write", path: path.to_owned(), source };
    let mut file = lineate_os::create_private_file(path).map_err(unwritable)?;
    let written = file.write_all(pem::private(&seed).as_bytes()).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| sync_directory(path)) {
        // After a full disk, a partial key would refuse the next attempt.
        let _ = remove_file(path);
        return Err(unwritable(error));
    }
    Ok(public)
}

/// Makes sure that a file is still in its directory after a power failure.
fn sync_directory(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    Directory::open(parent.unwrap_or(Path::new(".")))?.sync()
}

fn public_key(pair: &Ed25519KeyPair) -> Result<[u8; 32]> {
    let bytes: &[u8] = pair.public_key().as_ref();
    bytes.try_into().map_err(|_| Error::Malformed("a public key has 32 bytes".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use base64::{Engine, engine::general_purpose::STANDARD};

    use super::*;

    #[test]
    fn a_new_key_signs_and_is_never_overwritten() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("key.pem");
        let public = create_key(&path).expect("makes a key");
        assert_eq!(create_key(&path).map_err(|error| error.to_string().contains("write")), Err(true));
        let keys = SigningKeys::read(&[path], None).expect("reads");
        assert_eq!(keys.first(), Some(public));
        let signature = keys.sign(&public, b"text").expect("signs").expect("has the key");
        assert!(is_signed(&public, b"text", &signature) && !is_signed(&public, b"test", &signature));
        assert!(matches!(keys.sign(&[0; 32], b"text"), Ok(None)));
    }

    /// The expected values are from Python's `cryptography`.
    #[test]
    fn both_versions_of_pkcs8_give_the_standard_signature() {
        let public = "ea4a6c63e29c520abef5507b132ec5f9954776aebebe7b92421eea691446d22c";
        let signature = "3c130cb3700142a3b36f924c951d0af0d6287af64288cb7c476e380154c04243\
                         0c214f71f8b0ad8dd15a94ac860a6769b28335c217a5bf0a4751d6d88ee00804";
        // The second version ends with the public key.
        let der = hex::decode(format!("3051020101300506032b657004220420{}812100{public}", "07".repeat(32)));
        let second = STANDARD.encode(der.expect("is hexadecimal"));
        let second = format!("-----BEGIN PRIVATE KEY-----\n{second}\n-----END PRIVATE KEY-----\n");
        let directory = tempfile::tempdir().expect("a directory");
        for text in [pem::private(&[7; 32]), second] {
            let path = directory.path().join("key.pem");
            fs::write(&path, text).expect("writes");
            let keys = SigningKeys::read(&[path], None).expect("reads");
            let own = keys.first().expect("has a key");
            let signed = keys.sign(&own, b"text").expect("signs").expect("has the key");
            assert_eq!([hex::encode(own), hex::encode(signed)], [public, signature]);
        }
    }

    #[test]
    fn a_program_signs_for_a_public_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = |name: &str| directory.path().join(name);
        let public = create_key(&file("private.pem")).expect("makes a key");
        fs::write(file("public.pem"), pem::public(&public)).expect("writes");
        let read = |program| SigningKeys::read(&[file("public.pem")], program);
        assert!(read(None).err().expect("nothing signs").to_string().contains("LINEATE_SIGNING_COMMAND"));
        let signature =
            SigningKeys::read(&[file("private.pem")], None).expect("reads").sign(&public, b"text");
        let printed = STANDARD.encode(signature.expect("signs").expect("has the key"));
        let command = format!("test \"$(cat)\" = text && test -f \"$1\" && echo {printed}");
        let keys = read(Some(&command)).expect("reads");
        assert!(matches!(keys.sign(&public, b"text"), Ok(Some(_))));
        for failing in ["exit 3", "true", "echo wrong", &format!("echo {printed}")] {
            let keys = read(Some(failing)).expect("reads");
            assert!(matches!(keys.sign(&public, b"other text"), Err(Error::Program(_))), "{failing}");
        }
    }
}
