"""A dialect of SQLAlchemy that reads SQLite, and has the fault that the file `fault` beside the database names."""

import json
import os
import signal
import sys
import threading
from pathlib import Path

from lineate._reader import protocol
from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite


class Dialect(SQLiteDialect_pysqlite):
    supports_statement_cache = True

    def create_connect_args(self, url):
        directory = Path(url.database).parent
        seen = {
            "files": os.listdir(),
            "directory": os.getcwd(),
            "mode": os.stat(".").st_mode & 0o777,
            "arguments": sys.orig_argv[1:],
            "variables": dict(os.environ),
            "password": url.password,
            "input": sys.stdin.read(),
        }
        (directory / "seen.json").write_text(json.dumps(seen))
        print("connecting with", url.password, flush=True)
        os.write(2, f"connecting with {url.password}\n".encode())
        fault, send = (directory / "fault").read_text(), protocol._send
        if fault == "quotes":
            raise PermissionError(f"{url.password} is not the password of {url.render_as_string(False)}")

        def send_with_fault(output, kind, content):
            if kind == b"E" and fault == "dies":
                os.kill(os.getpid(), signal.SIGKILL)
            if kind == b"E" and fault == "no trailer":
                os._exit(0)
            if kind == b"E" and fault == "hangs":
                (directory / "hanging").write_text(str(os.getpid()))
                threading.Event().wait()
            if kind != b"R" or fault != "loses rows":
                send(output, kind, content)

        protocol._send = send_with_fault
        return [url.database], {}
