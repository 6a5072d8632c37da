//! Both ends of a connection, with certificates of an authority that is made for the test.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use lineate_harness::eventually_async;
use lineate_tls::{
    Accepted, Acceptor, Authority, ClientCertificates, Connector, Error, Identity, Issued, Names, speaks_tls,
};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;

/// An authority, and a directory for its files.
struct Office {
    directory: tempfile::TempDir,
    authority: Authority,
}

impl Office {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (authority, issued) = Authority::new(SystemTime::now()).expect("makes");
        fs::write(directory.path().join("authority.pem"), issued.certificate).expect("writes");
        fs::write(directory.path().join("authority.key"), issued.key).expect("writes");
        Self { directory, authority }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn authority(&self) -> PathBuf {
        self.file("authority.pem")
    }

    /// Issues a certificate for these names, in files that are named after the first one.
    fn issue(&self, names: &[&str]) -> Identity {
        let owned: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let issued = self.authority.issue(&owned, SystemTime::now()).expect("issues");
        write(self.directory.path(), names[0], &issued)
    }
}

fn write(directory: &Path, name: &str, issued: &Issued) -> Identity {
    let identity = Identity {
        certificate: directory.join(format!("{name}.pem")),
        key: directory.join(format!("{name}.key")),
    };
    fs::write(&identity.certificate, &issued.certificate).expect("writes");
    fs::write(&identity.key, &issued.key).expect("writes");
    identity
}

/// What a server learnt of a client: the names in its certificate.
type Seen = Result<Option<Names>, Error>;

/// Accepts one connection, and sends back the first byte that it gets.
async fn echo(acceptor: Acceptor) -> (SocketAddr, JoinHandle<Seen>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = listener.local_addr().expect("is bound");
    let serving = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("accepts");
        let Accepted { mut stream, names } = acceptor.accept(stream).await?;
        let byte = stream.read_u8().await.expect("reads");
        stream.write_u8(byte).await.expect("writes");
        stream.flush().await.expect("writes");
        Ok::<_, Error>(names)
    });
    (address, serving)
}

async fn ask(connector: &Connector, address: SocketAddr, name: &str) -> Result<u8, Error> {
    let mut stream = connector.connect("127.0.0.1", address.port(), name).await?;
    let broken = |cause| Error::Refused(format!("after the handshake: {cause}"));
    stream.write_u8(7).await.map_err(broken)?;
    stream.flush().await.map_err(broken)?;
    stream.read_u8().await.map_err(broken)
}

#[tokio::test]
async fn a_client_is_known_by_the_first_name_in_its_certificate() {
    let office = Office::new();
    let clients = ClientCertificates::Optional(office.authority());
    let acceptor = Acceptor::new(office.issue(&["node-1", "127.0.0.1"]), clients).expect("reads");
    let client = office.issue(&["trainer", "other"]);
    for (identity, expected) in [(Some(client), Some("trainer")), (None, None)] {
        let connector = Connector::new(office.authority(), identity).expect("reads");
        for name in ["node-1", "127.0.0.1"] {
            let (address, serving) = echo(acceptor.clone()).await;
            assert_eq!(ask(&connector, address, name).await.expect("answers"), 7);
            let names = serving.await.expect("ends").expect("accepts");
            assert_eq!(names.as_ref().and_then(Names::owner), expected);
        }
    }
}

/// Browsers prefer it. Its hello has more than a kilobyte.
#[tokio::test]
async fn a_client_can_choose_the_post_quantum_key_exchange() {
    let office = Office::new();
    let acceptor = Acceptor::new(office.issue(&["node-1"]), ClientCertificates::None).expect("reads");
    let (address, serving) = echo(acceptor).await;
    let mut authorities = RootCertStore::empty();
    authorities.add(CertificateDer::from_pem_file(office.authority()).expect("reads")).expect("is one");
    let provider = CryptoProvider {
        kx_groups: vec![aws_lc_rs::kx_group::X25519MLKEM768],
        ..aws_lc_rs::default_provider()
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13]);
    let config = builder.expect("is supported").with_root_certificates(authorities).with_no_client_auth();
    let (name, stream) =
        ("node-1".try_into().expect("a name"), TcpStream::connect(address).await.expect("connects"));
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.expect("is accepted");
    stream.write_u8(7).await.expect("writes");
    stream.flush().await.expect("writes");
    assert_eq!(stream.read_u8().await.expect("reads"), 7);
    serving.await.expect("ends").expect("accepts");
}

#[tokio::test]
async fn both_ends_use_new_certificates_without_a_restart() {
    let (office, next) = (Office::new(), Office::new());
    let (server, client) = (office.issue(&["node-1"]), office.issue(&["trainer"]));
    let clients = ClientCertificates::Required(office.authority());
    let acceptor = Acceptor::new(server, clients).expect("reads");
    let connector = Connector::new(office.authority(), Some(client)).expect("reads");
    let client_seen_by = async |name: &str| -> Option<String> {
        let (address, serving) = echo(acceptor.clone()).await;
        let answer = ask(&connector, address, name).await;
        let names = serving.await.expect("ends").ok()??;
        answer.ok().and(names.owner().map(str::to_owned))
    };
    assert_eq!(client_seen_by("node-1").await.as_deref(), Some("trainer"));

    // The authority changes too, so a connection succeeds only if both ends have read all their files again.
    fs::copy(next.authority(), office.authority()).expect("copies");
    for (file, name) in [("node-1", "renewed-node"), ("trainer", "renewed-trainer")] {
        let issued = next.authority.issue(&[name.to_owned()], SystemTime::now()).expect("issues");
        write(office.directory.path(), file, &issued);
    }
    eventually_async!(
        client_seen_by("renewed-node").await.as_deref() == Some("renewed-trainer"),
        "the earlier certificates are still in use"
    );
    assert_eq!(client_seen_by("node-1").await, None, "the earlier certificate of the server is gone");
}

#[tokio::test]
async fn a_server_is_refused_with_the_reason() {
    let (office, other) = (Office::new(), Office::new());
    let acceptor = Acceptor::new(office.issue(&["node-1", "localhost"]), ClientCertificates::None);
    let acceptor = acceptor.expect("reads");
    for (authority, name, expected) in [
        (office.authority(), "node-2", "not for node-2, only for node-1, localhost"),
        (other.authority(), "node-1", "not trusted here"),
    ] {
        let (address, serving) = echo(acceptor.clone()).await;
        let connector = Connector::new(authority, None).expect("reads");
        let error = ask(&connector, address, name).await.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
        assert!(serving.await.expect("ends").is_err());
    }
}

#[tokio::test]
async fn a_client_without_the_certificate_that_is_required_gets_nothing() {
    let (office, other) = (Office::new(), Office::new());
    let clients = ClientCertificates::Required(office.authority());
    let acceptor = Acceptor::new(office.issue(&["node-1"]), clients).expect("reads");
    for identity in [None, Some(other.issue(&["node-2"]))] {
        let (address, serving) = echo(acceptor.clone()).await;
        let connector = Connector::new(office.authority(), identity).expect("reads");
        assert!(ask(&connector, address, "node-1").await.is_err());
        assert!(serving.await.expect("ends").is_err());
    }
}

#[tokio::test]
async fn plain_text_and_tls_do_not_mix_and_say_so() {
    let office = Office::new();
    let acceptor = Acceptor::new(office.issue(&["node-1"]), ClientCertificates::None).expect("reads");
    let (address, serving) = echo(acceptor.clone()).await;
    let mut plain = TcpStream::connect(address).await.expect("connects");
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sends");
    let mut answer = String::new();
    plain.read_to_string(&mut answer).await.expect("answers");
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("TLS only"), "{answer}");
    drop(plain);
    assert!(matches!(serving.await.expect("ends"), Err(Error::PlainText)));

    let (address, _serving) = echo(acceptor).await;
    assert!(speaks_tls("127.0.0.1", address.port()).await);

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let port = listener.local_addr().expect("is bound").port();
    let answering = tokio::spawn(async move {
        for _ in 0..2 {
            let (mut stream, _) = listener.accept().await.expect("accepts");
            assert!(stream.read(&mut [0; 1024]).await.expect("reads") > 0);
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("writes");
        }
    });
    let connector = Connector::new(office.authority(), None).expect("reads");
    let error = connector.connect("127.0.0.1", port, "node-1").await.expect_err("is plain text");
    assert!(matches!(error, Error::PlainText), "{error}");
    assert!(!speaks_tls("127.0.0.1", port).await);
    answering.await.expect("ends");
}

#[test]
fn an_authority_signs_again_after_it_was_read_and_a_wrong_one_is_refused() {
    let (office, other) = (Office::new(), Office::new());
    let read = |certificate: &Office, key: &Office| {
        let text = |path: PathBuf| fs::read_to_string(path).expect("reads");
        let files =
            Issued { certificate: text(certificate.authority()), key: text(key.file("authority.key")) };
        Authority::read(&files).expect("is one")
    };
    let names = ["node-4".to_owned()];
    assert!(read(&office, &office).issue(&names, SystemTime::now()).is_ok());
    let error = read(&office, &other).issue(&names, SystemTime::now()).err().expect("another key");
    assert!(error.to_string().contains("another program"), "{error}");
}

#[test]
fn a_wrong_file_is_named() {
    let office = Office::new();
    let Identity { certificate, key } = office.issue(&["node-1"]);
    let other = office.issue(&["node-2"]);
    for (certificate, key, expected) in [
        (certificate.clone(), office.file("none.key"), "none.key"),
        (certificate.clone(), certificate.clone(), "no private key"),
        (key.clone(), key.clone(), "no certificate"),
        (certificate, other.key, "cannot be used with"),
    ] {
        let acceptor = Acceptor::new(Identity { certificate, key }, ClientCertificates::None);
        let error = acceptor.err().expect(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}
