"""Certificates that another program made, or that it verifies."""

import datetime as dt
import ipaddress
import json
import re
import ssl
import time
import urllib.error
import urllib.request

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from program import DEADLINE_S, Lineate, serving

DAY = dt.timedelta(days=1)
SETTINGS = "tls: {certificate: c/node-1.pem, key: c/node-1.key, authority: c/authority.pem}"


def write(directory, name, start, end, signer=None):
    """Writes a certificate and its key, and returns both. Without a signer, it is an authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    issuer, issuer_key = (signer[0].subject, signer[1]) if signer else (subject, key)
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number(), start, end)
    builder = builder.add_extension(x509.BasicConstraints(not signer, None), critical=True)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    certificate = builder.add_extension(names, critical=False).sign(issuer_key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (directory / f"{name}.key").write_bytes(private)
    (directory / f"{name}.pem").write_bytes(certificate.public_bytes(pem))
    return certificate, key


def get(server, path, context=None):
    """Without a context, it verifies nothing, like a probe of Kubernetes."""
    context = context or ssl._create_unverified_context()
    try:
        with urllib.request.urlopen(f"https://{server.address}{path}", context=context) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def readiness_when(server, status):
    until = time.monotonic() + DEADLINE_S
    while (answer := get(server, "/health/ready"))[0] != status:
        assert time.monotonic() < until, answer
        time.sleep(0.1)
    return json.loads(answer[1])


def test_status_metrics_and_the_probe_follow_the_certificates(tmp_path):
    now, directory = dt.datetime.now(dt.UTC).replace(microsecond=0, tzinfo=None), tmp_path / "c"
    directory.mkdir()
    authority = write(directory, "authority", now - 900 * DAY, now + 20 * DAY)
    # An authority that has signed nothing here does not count.
    write(directory, "other", now - 900 * DAY, now - DAY)
    with (directory / "authority.pem").open("a") as bundle:
        bundle.write((directory / "other.pem").read_text())
    # A short-lived one is not due when a third is left.
    write(directory, "node-1", now - 2 * DAY, now + DAY, authority)
    (tmp_path / "tls.yaml").write_text(SETTINGS)
    with serving(tmp_path, LINEATE_CONFIG="tls.yaml") as server:
        client = Lineate(tmp_path, ("--addr", server.address, "--tls-ca", "c/authority.pem"))
        (warning,) = client.json("cluster", "status")["certificate_warnings"]
        assert warning.startswith(f"the certificate of its authority expires at {(now + 20 * DAY).isoformat()}")
        assert warning in client.run("cluster", "status", "--format", "text").stdout
        assert readiness_when(server, 200)["reasons"] == [warning]
        found = re.findall(r'lineate_certificate_expiry_seconds\{of="(\w+)"\} (\S+)', get(server, "/metrics")[1])
        assert {of: round(float(left) / DAY.total_seconds()) for of, left in found} == {"server": 1, "authority": 20}

        write(directory, "node-1", now - 2 * DAY, now - DAY, authority)
        assert "its certificate expired at" in readiness_when(server, 503)["reasons"][0]
        assert get(server, "/health")[0] == 200, "a restart would not help"
        assert "--renew" in client.run("cluster", "status", "--format", "text").stderr
        write(directory, "node-1", now - DAY, now + 20_000 * DAY, authority)
        assert readiness_when(server, 200)["reasons"] == [warning]

    before = {path: path.read_bytes() for path in directory.iterdir()}
    refusal = Lineate(tmp_path, ()).refused("cluster", "certificates", "--output", "c", "--renew")
    assert "another program" in refusal
    assert {path: path.read_bytes() for path in directory.iterdir()} == before


def test_openssl_accepts_old_and_renewed_certificates_in_any_pair(tmp_path):
    place, directory = Lineate(tmp_path, ()), tmp_path / "c"
    place.json("cluster", "certificates", "--output", "c", "--nodes", "1")
    place.write("tls.yaml", SETTINGS)

    def state():
        return [(directory / f"{name}.pem").read_text() for name in ("authority", "node-1")]

    old = state()
    place.json("cluster", "certificates", "--output", "c", "--renew")
    new = state()
    serials = {x509.load_pem_x509_certificate(text.encode()).serial_number for text in old + new}
    assert len(serials) == 4
    for certificate in (old[1], new[1]):
        (directory / "node-1.pem").write_text(certificate)
        with serving(tmp_path, LINEATE_CONFIG="tls.yaml") as server:
            for authority in (old[0], new[0]):
                context = ssl.create_default_context(cadata=authority)
                context.verify_flags |= ssl.VERIFY_X509_STRICT
                assert get(server, "/health", context)[0] == 200
