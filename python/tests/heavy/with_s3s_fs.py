"""Old files in S3, as s3s-fs answers for it. Unlike moto, it checks signatures."""

import contextlib
import http.client
import http.server
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import installed
import pytest
import test_object_stores
from program import Lineate
from test_object_stores import S3_CREDENTIALS, Bucket, bucket_of_s3, started


@contextlib.contextmanager
def s3_in_files() -> Iterator[Bucket]:
    """A bucket whose objects are files."""
    program = str(installed.crate("s3s-fs", "0.14.1", "binary") / "s3s-fs")
    with tempfile.TemporaryDirectory() as root:
        bucket = Path(root, "bucket")
        bucket.mkdir()

        def listed() -> str:
            files = [path for path in sorted(bucket.rglob("*")) if path.is_file()]
            return "".join(f"<Key>{path.relative_to(bucket)}</Key>{path.stat().st_mtime_ns}" for path in files)

        key, secret = S3_CREDENTIALS.values()
        words = ("--host", "127.0.0.1", "--port", "PORT", "--access-key", key, "--secret-key", secret, root)
        with started(program, *words) as address:
            yield bucket_of_s3(address, listed)


@contextlib.contextmanager
def lesser_s3() -> Iterator[Bucket]:
    """A bucket without DeleteObjects, which slows the first read of a range down for two seconds."""
    with s3_in_files() as bucket:
        first_reads = []

        class Proxy(http.server.BaseHTTPRequestHandler):
            def forward(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                if "Range" in self.headers:
                    first_reads.append(time.monotonic())
                    if first_reads[-1] - first_reads[0] < 2:
                        return self.send_error(503)
                if self.command == "POST":
                    return self.send_error(405)
                with contextlib.closing(http.client.HTTPConnection(bucket.address.removeprefix("http://"))) as behind:
                    behind.request(self.command, self.path, body, dict(self.headers))
                    answer = behind.getresponse()
                    self.send_response_only(answer.status)
                    for name, value in answer.getheaders():
                        if name.lower() != "transfer-encoding":
                            self.send_header(name, value)
                    self.end_headers()
                    return self.wfile.write(answer.read())

            do_GET = do_PUT = do_POST = do_DELETE = forward

        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
            threading.Thread(target=proxy.serve_forever, daemon=True).start()
            try:
                yield bucket_of_s3(f"http://127.0.0.1:{proxy.server_port}", bucket.listed)
            finally:
                proxy.shutdown()


@pytest.mark.parametrize("store", [s3_in_files, lesser_s3])
def test_files_move_to_s3s_fs_until_their_rows_are_erased(tmp_path, store):
    test_object_stores.test_files_move_to_a_bucket_until_their_rows_are_erased(Lineate(tmp_path), store)
