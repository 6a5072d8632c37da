"""Sources in a bucket that refuses some requests as S3 does."""

import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest
from followed import Followed, store_with

TOKEN = "the-session-token"
ROWS = "id,at,x\n1,2024-01-01T00:00:00Z,5\n"
KEYS = ["team/own/archived.csv", "team/own/logs//job.txt", "team/own/new.csv"]


class Bucket(BaseHTTPRequestHandler):
    """Only `team/own` may be listed."""

    def do_GET(self):
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query))
        if url.path.endswith("archived.csv"):
            self.answer(403, "<Error><Code>InvalidObjectState</Code></Error>")
        elif url.path.endswith("new.csv"):
            self.answer(206, ROWS)
        elif query.get("prefix", "").startswith("team/own/"):
            self.answer(200, listing(query["prefix"], "delimiter" in query))
        else:
            token = self.headers["x-amz-security-token"]
            self.answer(403, f"<Error><Code>AccessDenied</Code><Token>{token}</Token></Error>")

    def answer(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Content-Range", f"bytes 0-{len(body) - 1}/{len(body)}")
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", "Mon, 01 Jan 2024 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


def listing(prefix, is_one_level):
    def entry(key):
        directory, slash, _ = key.removeprefix(prefix).partition("/")
        if is_one_level and slash:
            return f"<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"
        version = '<ETag>"1"</ETag><LastModified>2024-01-01T00:00:00Z</LastModified>'
        return f"<Contents><Key>{key}</Key><Size>{len(ROWS)}</Size>{version}</Contents>"

    entries = sorted(entry(key) for key in KEYS if key.startswith(prefix))
    return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with ThreadingHTTPServer(("127.0.0.1", 0), Bucket) as server, pytest.MonkeyPatch.context() as patch:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        patch.setenv("AWS_ACCESS_KEY_ID", "test")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        patch.setenv("AWS_SESSION_TOKEN", TOKEN)
        patch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        patch.setenv("AWS_ALLOW_HTTP", "true")
        with store_with(tmp_path_factory.mktemp("buckets") / "store", {"name": "lake", "url": "s3://lake"}) as opened:
            yield opened
        server.shutdown()


@pytest.mark.parametrize("kind", ["files", "delta"])
def test_an_error_has_only_the_code_of_an_answer(store, kind):
    with Followed(store, f"denied_{kind}", {"connection": "lake", kind: "other"}, {"x": "int64"}) as view:
        error = view.error("retrying")
    assert "AccessDenied" in error and TOKEN not in error


def test_an_archived_object_an_odd_key_and_a_narrow_right_block_no_other_file(store):
    with Followed(store, "own", {"connection": "lake", "files": "team/own/*.csv"}, {"x": "int64"}) as view:
        assert not view.until(lambda status: status.error or status.rejected).error
        assert view.values("x", [1]) == [5]
        [rejected] = view.rejected()
    assert rejected["place"] == "team/own/archived.csv" and "restore it" in rejected["error"]


def test_a_directory_that_can_match_is_not_skipped_for_an_odd_key(store):
    with Followed(store, "deep", {"connection": "lake", "files": "team/own/**/*.csv"}, {"x": "int64"}) as view:
        assert "rename the objects" in view.error("retrying")
